"""Fill a task's own environment, which is a thin layer over a shared environment."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
from pathlib import Path
from typing import Final

from agent.venvs import SHARED_LINK

_MAX_RECORD_BYTES: Final = 1024 * 1024
_MAX_RECORDS: Final = 32


def site_packages(environment: Path) -> Path:
    """Return the folder of an environment's packages."""
    return next(environment.glob("lib/*/site-packages"))


def link(own: Path, shared: Path, uv: str) -> None:
    """Give an empty environment the packages, programs and data files of `shared`, and uv."""
    (own / SHARED_LINK).symlink_to(shared)
    # The name sorts after the .pth files of the project, whose modules then take precedence.
    line = f"import site; site.addsitedir({str(site_packages(shared))!a})\n"
    (site_packages(own) / "~shared.pth").write_text(line)
    for program in (*(shared / "bin").iterdir(), Path(uv)):
        if program.is_file() and not (target := own / "bin" / program.name).exists():
            with program.open("rb") as file:
                (shutil.copy if file.read(2) == b"#!" else os.symlink)(program, target)
    # Programs such as Jupyter look for their data below sys.prefix.
    for path in (*map(shared.joinpath, ("etc", "include", "share")), *shared.glob("lib/*")):
        if path.exists() and not (target := own / path.relative_to(shared)).exists():
            target.symlink_to(path)


def listing(top: Path) -> dict[Path, int]:
    """Return the modification times of the files below `top`, without logs and bytecode."""
    paths = (Path(folder, name) for folder, _, names in os.walk(top) for name in names)
    return {
        each: each.lstat().st_mtime_ns
        for each in paths
        if each.suffix != ".pyc" and each.name not in ("stdout", "stderr")
    }


def record(path: Path, root: Path, before: dict[Path, int]) -> None:
    """Save the files that installing the project has written, if they are a little text.

    A build backend can take over a second, which every task of a sweep would spend again. Compiled
    files are not saved, because the sandbox's path cannot be replaced in them.
    """
    written = [each for each, _ in listing(root).items() - before.items()]
    with contextlib.suppress(OSError, UnicodeError):
        size = sum(each.lstat().st_size for each in written)
        if size > _MAX_RECORD_BYTES or any(map(Path.is_symlink, written)):
            return
        files = {
            str(each.relative_to(root)): (each.stat().st_mode, each.read_bytes().decode())
            for each in written
        }
        path.parent.mkdir(exist_ok=True)
        (unfinished := path.with_suffix(f".{os.getpid()}")).write_text(
            json.dumps([str(root), files])
        )
        unfinished.replace(path)
        for old in sorted(path.parent.iterdir(), key=os.path.getmtime)[:-_MAX_RECORDS]:
            old.unlink()


def replay(path: Path, root: Path) -> bool:
    """Write the files that `record` saved for another sandbox, and return whether it had any."""
    try:
        origin, files = json.loads(path.read_bytes())
    except OSError, ValueError:
        return False
    for name, (mode, text) in files.items():
        (target := root / name).parent.mkdir(parents=True, exist_ok=True)
        target.unlink(missing_ok=True)
        target.write_bytes(text.replace(origin, str(root)).encode())
        target.chmod(mode)
    return True
