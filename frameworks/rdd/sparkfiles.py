"""Access to files added with `SparkContext.addFile` and `addArchive`.

An archive is distributed under a prefixed name and extracted on first access.
"""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path
from typing import ClassVar, Final

from frameworks.runtime import archives

ARCHIVE_PREFIX: Final = ".archive-"


class SparkFiles:
    """Resolves the names of added files to local paths, in the driver or in a task."""

    # Set by the worker before its first task, and by the context in the driver.
    root: ClassVar[str | None] = None

    @classmethod
    def get(cls, filename: str) -> str:
        """Return the absolute path of an added file, or of an added archive's extracted
        directory.
        """
        path = Path(cls.getRootDirectory()) / filename
        packed = path.with_name(ARCHIVE_PREFIX + path.name)
        if not path.exists() and packed.exists():
            _unpack(packed, path)
        return str(path)

    @classmethod
    def getRootDirectory(cls) -> str:
        """Return the directory of added files. Raises RuntimeError if there is none."""
        if cls.root is None:
            raise RuntimeError("not in a task, and no SparkContext has added files")
        return cls.root


def _unpack(packed: Path, path: Path) -> None:
    """Extract an archive atomically. Safe if several processes do so concurrently."""
    staging = Path(tempfile.mkdtemp(prefix=".unpacking-", dir=path.parent))
    try:
        archives.extract(packed, staging)
        staging.rename(path)
    except OSError:
        if not path.is_dir():
            raise
    finally:
        shutil.rmtree(staging, ignore_errors=True)
