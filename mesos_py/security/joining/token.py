"""The join token: what a new host needs in order to find, trust and join a cluster. No I/O.

The text is `mesos-py-join-1.`, followed by compressed JSON in URL-safe Base64. The checksum of the
compression detects a truncated or mistyped copy. Format 1 lacks `aliases` and `survivors`.
"""

from __future__ import annotations

import base64
import datetime
import json
import re
import zlib
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Final

from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.formats import check_format
from mesos_py.security.directory.names import checked_host
from mesos_py.security.directory.state import parse_hosts, parse_master_ids

PREFIX: Final = "mesos-py-join-"
FORMAT: Final = 2
_MAX_BYTES: Final = 16 * 1024 * 1024
_TEXT: Final = re.compile(rf"{PREFIX}(\d{{1,6}})\.(.*)")


@dataclass(frozen=True, kw_only=True)
class JoinToken:
    """The contents of a join token. Keys and certificates are in PEM form."""

    # The ZooKeeper server ID of each master's host.
    master_ids: Mapping[str, int]
    ca: str
    # A private key and its certificate. In an agent's token, the key signs the agent's certificate
    # request. In a master's token, the pair is that master's intermediate CA.
    credential: str = field(repr=False)
    created_s: float
    expires_s: float
    # The remaining fields are only in a master's token.
    master: str = ""
    policy: Mapping[str, str] = field(default_factory=dict, repr=False)
    zookeeper_ca: str = ""
    zookeeper_credential: str = field(default="", repr=False)
    zookeeper_password: str = field(default="", repr=False)
    aliases: tuple[str, ...] = ()
    # After `setup cluster --replace-lost`, the masters that still have the registry.
    survivors: tuple[str, ...] = ()

    @property
    def expiry(self) -> str:
        """The token's expiry time, formatted for messages."""
        return f"{datetime.datetime.fromtimestamp(self.expires_s, datetime.UTC):%Y-%m-%d %H:%M} UTC"

    def encode(self) -> str:
        """Return the token as one line of text."""
        packed = zlib.compress(json.dumps(asdict(self)).encode())
        return f"{PREFIX}{FORMAT}.{base64.urlsafe_b64encode(packed).decode()}"


def parse_token(text: str, source: str) -> JoinToken:
    """Parse a join token, which may be quoted or line-wrapped.

    Raises InvalidValue, whose message never includes the secret token.
    """
    found = _TEXT.fullmatch("".join(text.split()).strip("\"'"))
    if found is None:
        reason = f"is not a join token, which starts with {PREFIX}" if text.strip() else "is empty"
        raise InvalidValue("--join", source, reason)
    check_format(source, int(found[1]), FORMAT)
    try:
        stream = zlib.decompressobj()
        data = stream.decompress(base64.urlsafe_b64decode(found[2] + "=="), _MAX_BYTES)
        if stream.eof and not stream.unused_data:
            return _validated(json.loads(data))
    except ValueError, TypeError, KeyError, RecursionError, zlib.error, InvalidValue:
        pass
    raise InvalidValue("--join", source, "is a damaged or incomplete token; copy it again")


def _validated(document: object) -> JoinToken:
    content = fields.json_object("token", document)
    master = fields.string("master", content.pop("master"))
    return JoinToken(
        master=master and checked_host("master", master),
        master_ids=parse_master_ids("master_ids", content.pop("master_ids")),
        created_s=fields.number("created_s", content.pop("created_s"), 0, 2**37),
        expires_s=fields.number("expires_s", content.pop("expires_s"), 0, 2**37),
        policy=fields.texts("policy", content.pop("policy")),
        aliases=parse_hosts("aliases", content.pop("aliases", [])),
        survivors=parse_hosts("survivors", content.pop("survivors", [])),
        **fields.texts("token", content),
    )
