"""The limit on open files, for programs that hold many connections."""

from __future__ import annotations

import contextlib
from typing import Final

# macOS reports no hard limit, but may refuse a soft limit above this one.
_OPEN_MAX: Final = 10240


def raise_open_file_limit() -> None:
    """Raise the soft limit, which is often 256 or 1024, to the hard one."""
    # This fails on Windows, or if the hard limit exceeds fs.nr_open. The soft limit then stays.
    with contextlib.suppress(ImportError, ValueError, OSError):
        import resource

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        wanted = max(soft, _OPEN_MAX) if hard == resource.RLIM_INFINITY else hard
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
