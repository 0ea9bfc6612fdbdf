"""Let a user's tasks share the bytecode of their packages.

Otherwise each task would spend seconds compiling a package such as PyTorch at its first import.
Python still writes the files, and checks each of them against its source.
"""

from __future__ import annotations

import contextlib
import hashlib
import posixpath
from pathlib import Path

from agent.venvs import versions


def share(environment: Path, store: Path) -> None:
    """Make the `__pycache__` of each folder of each package a link to a folder in `store`."""
    for distribution in versions.distributions(environment):
        record = (distribution / "RECORD").read_text(errors="surrogateescape").splitlines()
        # Python compares only a source's size and second, so hashes must keep two builds apart.
        hashed = (line for line in record if ".py,sha" in line)
        # Scripts are outside site-packages, and contain the sandbox's path.
        sources = sorted(line for line in hashed if not line.startswith(".."))
        digest = hashlib.sha256(ascii(sources).encode()).hexdigest()[:16]
        shared = store / f"{distribution.stem}-{digest}"
        for folder in {posixpath.dirname(line.partition(",")[0]) for line in sources} - {""}:
            target = shared / folder.replace("/", ".")
            # Two packages can have the same folder, and a wheel can bring its own bytecode.
            with contextlib.suppress(OSError):
                target.mkdir(parents=True, exist_ok=True)
                (distribution.parent / folder / "__pycache__").symlink_to(target)
