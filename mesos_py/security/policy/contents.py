"""Convert a security policy between its text, stored and parsed forms. No I/O."""

from __future__ import annotations

import hashlib
import re
import zlib
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from mesos_py.errors import InvalidValue, TooLarge
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.tls.revocation import Revocations
from mesos_py.security.tokens import TokenEntry, parse_tokens
from mesos_py.v1 import security_pb2 as sec

MAX_BYTES: Final = 8 * 1024 * 1024
# The compressed policy must fit in one registry record.
MAX_PACKED_BYTES: Final = 448 * 1024
_PEM_BODY: Final = re.compile(r"-----BEGIN X509 CRL-----([^-]*)-----END X509 CRL-----")


class PolicyText(NamedTuple):
    """The contents of the policy files. A missing file is an empty string."""

    acls: str = ""
    tokens: str = ""
    crl: str = ""

    @classmethod
    def of(cls, acls: str, tokens: str, crl: str) -> PolicyText:
        """Build a policy with normalized whitespace and PEM layout, so that copies are equal."""
        # Keep only the PEM blocks, because `openssl crl -text` puts a description before each CRL.
        bodies = _PEM_BODY.findall(crl)
        if bodies and len(bodies) == crl.count("-----BEGIN"):
            crl = "\n".join(map(_wrapped, bodies))
        parts = (acls, tokens, crl)
        return cls(*(each.removeprefix("\ufeff").replace("\r\n", "\n").strip() for each in parts))

    @property
    def digests(self) -> dict[str, str]:
        """The digests of the ACLs, the tokens and the CRLs, by field name."""
        return {name: _digest(text) for name, text in self._asdict().items()}

    @property
    def digest(self) -> str:
        return _digest("".join(self.digests.values()))


class Rules(NamedTuple):
    """A parsed policy."""

    authorizer: Authorizer
    tokens: Mapping[bytes, TokenEntry]
    revocations: Revocations


def parse(text: PolicyText, parse_lists: Callable[[str, str, bytes], Revocations]) -> Rules:
    """Parse a policy, with `parse_lists` for its revocation lists. Raises InvalidValue."""
    if not text.acls:
        raise InvalidValue("acls", "", "is required")
    source = "the policy"
    return Rules(
        parse_acls(text.acls, source),
        parse_tokens(text.tokens, source) if text.tokens else {},
        parse_lists("crl", source, text.crl.encode()) if text.crl else Revocations(),
    )


def pack(text: PolicyText) -> sec.Revision:
    """Compress a policy into a `Revision` whose version is not set yet. Raises TooLarge."""
    data = sec.Policy(acls=text.acls, tokens=text.tokens, crl=text.crl).SerializeToString()
    _require_size(len(data), MAX_BYTES, "")
    packed = zlib.compress(data)
    _require_size(len(packed), MAX_PACKED_BYTES, " when compressed")
    return sec.Revision(packed=packed, digest=text.digest)


def unpack(revision: sec.Revision) -> PolicyText:
    """Decompress the policy in a `Revision`. Raises InvalidValue if the data is damaged."""
    try:
        policy = sec.Policy.FromString(zlib.decompressobj().decompress(revision.packed, MAX_BYTES))
    except zlib.error, DecodeError:
        policy = sec.Policy()
    text = PolicyText(policy.acls, policy.tokens, policy.crl)
    if text.digest != revision.digest:
        raise InvalidValue("policy version", revision.version, "is damaged")
    return text


def _wrapped(body: str) -> str:
    data = "".join(body.split())
    lines = (data[start : start + 64] for start in range(0, len(data), 64))
    return "\n".join(("-----BEGIN X509 CRL-----", *lines, "-----END X509 CRL-----"))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def _require_size(size: int, limit: int, form: str) -> None:
    if size > limit:
        text = f"policy: {size} bytes{form}; the limit is {limit}"
        raise TooLarge(text, field="policy", value=size, limit=limit)
