"""Flags that limit uploads."""

from __future__ import annotations

from dataclasses import dataclass

from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, flag


@dataclass(frozen=True)
class UploadFlags:
    """The size limits of the upload store."""

    upload_max_size_bytes: int = flag(
        1 << 30,
        kind=config.size_bytes,
        check=at_least(0),
        group="Uploads",
        help="Maximum size of one upload; 0 disables uploads",
    )
    upload_user_size_bytes: int = flag(
        4 << 30,
        kind=config.size_bytes,
        check=at_least(0),
        group="Uploads",
        help="Maximum total size of the uploads for one Unix user",
    )
    upload_store_size_bytes: int = flag(
        20 << 30,
        kind=config.size_bytes,
        check=at_least(0),
        group="Uploads",
        help="Maximum total size of all uploads",
    )
