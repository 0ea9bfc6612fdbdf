"""Bearer tokens and the file of their hashes.

Tokens are 256 random bits, so an unsalted SHA-256 is safe to store and to copy to every agent.
"""

from __future__ import annotations

import datetime
import hashlib
import re
import secrets
from typing import Final, NamedTuple

from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, check_format

FIELD: Final = "tokens"
FORMAT: Final = 1
# A file in a sandbox with one token hash per line. The bearers of those tokens may read the
# sandbox from its agent's /files URL, which is how the tasks of one job exchange data.
SANDBOX_READERS: Final = ".mesos-py-readers"
_HASH: Final = re.compile(r"[0-9a-fA-F]{64}")


class TokenEntry(NamedTuple):
    principal: str
    expires_s: float


def new_token() -> str:
    """Generate a token that is safe in URLs, headers and command lines."""
    return secrets.token_hex(32)


def digest_of(token: str) -> bytes:
    """Return the SHA-256 of a token or secret."""
    return hashlib.sha256(token.encode(errors="replace")).digest()


def parse_tokens(text: str, source: str) -> dict[bytes, TokenEntry]:
    """Parse a token file into entries by digest. Raises InvalidValue."""
    document = textfiles.parse_strict_json(FIELD, text, source=source)
    content = fields.json_object(FIELD, document, (FORMAT_KEY, FIELD), (FIELD,))
    check_format(source, content.get(FORMAT_KEY, FORMAT), FORMAT)
    entries: dict[bytes, TokenEntry] = {}
    for index, row in enumerate(fields.array(FIELD, content[FIELD])):
        field = f"{FIELD}[{index}]"
        row = fields.json_object(
            field, row, ("principal", "sha256", "expires"), ("principal", "sha256")
        )
        principal = fields.string(f"{field}.principal", row["principal"])
        if not principal or not principal.isprintable():
            raise InvalidValue(f"{field}.principal", principal, "must be printable and not empty")
        if not _HASH.fullmatch(fields.string(f"{field}.sha256", row["sha256"])):
            # The value may be a token that was pasted by mistake.
            raise InvalidValue(f"{field}.sha256", "***", "must be 64 hexadecimal digits")
        digest = bytes.fromhex(row["sha256"])
        if digest in entries:
            raise InvalidValue(f"{field}.sha256", row["sha256"], "appears twice")
        expires_s = _time(f"{field}.expires", row["expires"]) if "expires" in row else float("inf")
        entries[digest] = TokenEntry(principal, expires_s)
    return entries


def _time(field: str, value: object) -> float:
    try:
        moment = datetime.datetime.fromisoformat(fields.string(field, value))
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise InvalidValue(field, value, "must be a time with a zone, such as 2030-01-31T00:00:00Z")
    return moment.timestamp()
