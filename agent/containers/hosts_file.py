"""The lines of a container's /etc/hosts that name services."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

PATH: Final = "/etc/hosts"
_MARK: Final = b" # mesos-py service"
# Root in a container can write to the file.
_MAX_BYTES: Final = 8 * 1024 * 1024


def of_host() -> bytes:
    """Return the host's own file, which ends with a newline."""
    file = Path(PATH)
    text = file.read_bytes() if file.exists() else b"127.0.0.1 localhost"
    return text.removesuffix(b"\n") + b"\n"


def unlisted(text: bytes, names: Mapping[str, str]) -> dict[str, str]:
    """Return the names that a hosts file lacks, so that no service hides a name like localhost."""
    taken = {word for line in text.lower().splitlines() for word in line.split(b"#")[0].split()}
    return {name: ip for name, ip in names.items() if name.encode() not in taken}


def with_services(text: bytes, names: Mapping[str, str]) -> bytes:
    """Return a hosts file in which `names` replace the earlier lines for services."""
    kept = b"\n".join(line for line in text.splitlines() if not line.endswith(_MARK)).rstrip()
    added = (f"{ip} {name}".encode() + _MARK for name, ip in unlisted(kept, names).items())
    return b"\n".join([kept, *added, b""])


def update(path: Path, names: Mapping[str, str]) -> None:
    """Rewrite the services in a mounted hosts file, if the file exists. Raises OSError."""
    with contextlib.suppress(FileNotFoundError), path.open("r+b") as file:
        if len(old := file.read(_MAX_BYTES)) < _MAX_BYTES:
            # Pad the text and write it in one call, so that no reader sees an emptied file.
            os.pwrite(file.fileno(), with_services(old, names).ljust(len(old), b"\n"), 0)
