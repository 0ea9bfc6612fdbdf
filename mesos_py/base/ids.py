"""Validation and generation of ids.

The cores get new ids from an injected `IdSource`, which keeps them deterministic.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Protocol

from mesos_py.errors import InvalidValue

MAX_ID_BYTES = 255  # NAME_MAX: ids name directories on the agents
UUID_BYTES = 16
# Fast path that matches nearly all valid ids.
_PLAIN_ID = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:@+-]{0,254}", re.ASCII)


def check_id(field: str, value: str) -> str:
    """Return `value` if it is a valid id, or raise InvalidValue naming `field`.

    As in Mesos (src/common/validation.cpp), an id has 1 to 255 bytes, is not "." or "..", and
    contains no control characters, slashes or backslashes.
    """
    if _PLAIN_ID.fullmatch(value):
        return value
    if not value:
        raise InvalidValue(field, value, "must not be empty")
    if value in (".", ".."):
        raise InvalidValue(field, value, "must not be '.' or '..'")
    if len(value.encode("utf-8", "surrogatepass")) > MAX_ID_BYTES:
        raise InvalidValue(field, value, f"is longer than {MAX_ID_BYTES} bytes")
    for char in value:
        if char in "/\\":
            raise InvalidValue(field, value, "must not contain a slash or backslash")
        if ord(char) < 0x20 or ord(char) == 0x7F:
            raise InvalidValue(field, value, "must not contain control characters")
    return value


def check_user_name(value: str) -> str:
    """Return a user name that can be part of a key, or raise InvalidValue.

    The rules are those of an id, except that winbind's names, such as AD\\ann, have a backslash.
    """
    try:
        check_id("user", value.replace("\\", "_"))
    except InvalidValue as error:
        raise InvalidValue("user", value, error.reason.removesuffix(" or backslash")) from None
    return value


def check_text(field: str, value: object) -> str:
    """Return `value` if it is a string that can be encoded as UTF-8, or raise InvalidValue."""
    if not isinstance(value, str):
        raise InvalidValue(field, value, "must be a string")
    try:
        value.encode()
    except UnicodeEncodeError as error:
        reason = f"contains {value[error.start]!a}, which is not a valid character"
        raise InvalidValue(field, value, reason) from None
    return value


def check_role(field: str, value: str) -> str:
    """Return `value` if it is a valid role name, or raise InvalidValue.

    As in Mesos (src/common/roles.cpp), a role is "*" or a slash-separated path without whitespace
    or control characters. No component may be empty, ".", ".." or "*", or start with "-". Unlike in
    Mesos, the length is limited to 255 bytes, because every grant updates each level of the path.
    """
    if value == "*":
        return value
    if not value:
        raise InvalidValue(field, value, "must not be empty")
    if any(char.isspace() or ord(char) == 0x7F or ord(char) < 0x20 for char in value):
        raise InvalidValue(field, value, "must not contain white space or control characters")
    if len(value.encode("utf-8", "surrogatepass")) > MAX_ID_BYTES:
        raise InvalidValue(field, value, f"is longer than {MAX_ID_BYTES} bytes")
    for part in value.split("/"):
        if not part:
            raise InvalidValue(field, value, "must not have a leading, trailing or repeated slash")
        if part in (".", "..", "*"):
            raise InvalidValue(field, value, f"must not have {part!r} as a component")
        if part.startswith("-"):
            raise InvalidValue(field, value, "must not have a component that starts with '-'")
    return value


class IdSource(Protocol):
    """A generator of ids. Production implementations never repeat an id, even across restarts."""

    def framework_id(self) -> str: ...

    def agent_id(self) -> str: ...

    def offer_id(self) -> str: ...

    def uuid(self) -> bytes:
        """Return a 16-byte RFC 4122 UUID that identifies a status update."""
        ...


class MasterIds:
    """Generator of Mesos-style ids: `<master>-NNNN`, `<master>-S<n>` and `<master>-O<n>`.

    `master_id` must be unique for each run of a master. `make_uuid` returns 16 random bytes with
    the RFC 4122 version bits set.
    """

    def __init__(self, master_id: str, make_uuid: Callable[[], bytes]) -> None:
        self._master_id = master_id
        self._make_uuid = make_uuid
        self._frameworks = 0
        self._agents = 0
        self._offers = 0

    def framework_id(self) -> str:
        self._frameworks += 1
        return f"{self._master_id}-{self._frameworks - 1:04d}"

    def agent_id(self) -> str:
        self._agents += 1
        return f"{self._master_id}-S{self._agents - 1}"

    def offer_id(self) -> str:
        self._offers += 1
        return f"{self._master_id}-O{self._offers - 1}"

    def uuid(self) -> bytes:
        return self._make_uuid()
