"""The principals of Unix accounts. No I/O."""

from __future__ import annotations

import re
from typing import Final

from mesos_py.errors import InvalidValue

# The name of an issued identity cannot start with this character. An account named `admin`
# therefore inherits nothing from the identity `admin`.
PREFIX: Final = "@"
# Root on a master's host, who may do everything. No login host can vouch for this principal.
ROOT: Final = f"{PREFIX}root"
# SSSD writes a domain's account as ann@ad.example.org, and winbind as AD\ann or AD+ann.
_ACCOUNT: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@\\+-]{0,62}")


def account_of(principal: str | None) -> str | None:
    """Return the ordinary Unix account that a principal stands for, or else None."""
    return principal[1:] if principal and principal[0] == PREFIX and principal != ROOT else None


def checked_account(field: str, name: object) -> str:
    """Validate and return the name of an account. Raises InvalidValue."""
    # Container runtimes take a number for a user ID, so the account "0" would be root.
    if not isinstance(name, str) or not _ACCOUNT.fullmatch(name) or name.isdigit():
        reason = "must be 1 to 63 letters, digits or _.@\\+-, and not a number"
        raise InvalidValue(field, name, reason)
    return name
