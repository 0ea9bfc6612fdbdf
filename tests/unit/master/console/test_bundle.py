"""The committed bundle of the console."""

import hashlib
import re
from pathlib import Path

CONSOLE = Path(__file__).parents[4] / "master" / "console"
WEB = CONSOLE / "web"
SOURCES = [path for path in (WEB / "src").rglob("*") if path.is_file()]


def test_console_bundle_was_built_from_the_current_sources():
    digest = hashlib.sha256()
    names = [str(path.relative_to(WEB)) for path in SOURCES]
    for name in sorted([*names, "build.mjs", "package-lock.json"]):
        digest.update(name.encode() + (WEB / name).read_bytes())
    banner = (CONSOLE / "static" / "app.js").read_text().partition("\n")[0]
    assert banner.endswith(digest.hexdigest()), "run `make console`"


def test_console_sources_use_no_raw_html_insertion_or_eval():
    unsafe = re.compile(
        r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\(", re.IGNORECASE
    )
    assert [path.name for path in SOURCES if unsafe.search(path.read_text())] == []
