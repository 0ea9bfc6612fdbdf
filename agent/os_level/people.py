"""Tell the accounts of people from those of services."""

from __future__ import annotations

from pathlib import Path
from typing import Final

PASSWD: Final = Path("/etc/passwd")
# Lower user IDs belong to services, such as `postgres`, on all common distributions.
_FIRST_PERSONAL_UID: Final = 1000


def is_person(name: str, uid: int) -> bool:
    return uid >= _FIRST_PERSONAL_UID and name != "nobody"


def local_accounts() -> dict[str, int]:
    """Return the user IDs in /etc/passwd, which a slow directory server cannot delay."""
    rows = (line.split(":") for line in PASSWD.read_text(errors="replace").splitlines())
    return {row[0]: int(row[2]) for row in rows if len(row) > 2 and row[2].isdecimal()}
