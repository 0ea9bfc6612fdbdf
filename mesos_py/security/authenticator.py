"""Turn a client certificate or an Authorization header into a login. No I/O."""

from __future__ import annotations

import base64
import hmac
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from mesos_py.errors import Unauthenticated
from mesos_py.security.caller import Login, PathEntry
from mesos_py.security.logins.admission import Admission
from mesos_py.security.logins.names import account_of
from mesos_py.security.tokens import TokenEntry, digest_of

_INVALID: Final = "Authorization: has invalid credentials"
_INVALID_WITH_CERTIFICATE: Final = (
    f"{_INVALID}; to log in with the client certificate, remove the token or secret from the "
    "identity"
)


class PeerCertificate(NamedTuple):
    """The fields of a client certificate that the TLS handshake has verified."""

    # The principal. A certificate without a common name supplies its URI or DNS name.
    common_name: str
    # The certificate's serial number. For an agent that joined with a token, this is its membership
    # number instead, which stays the same across renewals; see `joining.members`.
    serial: int
    expires_s: float
    path: tuple[PathEntry, ...] = ()
    # See `Login.workplace`.
    workplace: str = ""


@dataclass(frozen=True, slots=True)
class Authenticator:
    """The accepted credentials. `secrets` maps principals to the digests of their secrets."""

    secrets: Mapping[str, bytes] = field(default_factory=dict)
    tokens: Mapping[bytes, TokenEntry] = field(default_factory=dict)
    # Serial numbers that are revoked whatever their issuer.
    revoked: frozenset[int] = frozenset()
    # The secrets themselves, because CRAM-MD5 cannot be verified against a digest.
    keys: Mapping[str, str] = field(default_factory=dict, repr=False)
    # The issuer and serial number of each revoked certificate.
    revocations: frozenset[tuple[str, int]] = frozenset()
    # A digest of the subject and public key (`PathEntry.key`) of each trusted CA.
    authorities: frozenset[bytes] = frozenset()
    admission: Admission = field(default_factory=Admission)

    def login(
        self,
        header: str | None,
        certificate: PeerCertificate | None,
        *,
        required: bool,
        now_s: float,
    ) -> Login:
        """Identify a peer, or raise Unauthenticated.

        A header takes precedence over the certificate's name. If no login is `required`, the peer
        is anonymous, as in Mesos. A revoked certificate is rejected either way.
        """
        if not required:
            login = Login()
        elif header is not None:
            try:
                login = self._from_header(header)
            except Unauthenticated:
                if certificate is None:
                    raise
                raise Unauthenticated(_INVALID_WITH_CERTIFICATE) from None
        elif certificate is None:
            raise Unauthenticated("Authorization: is missing, and no client certificate was sent")
        elif certificate.common_name:
            login = Login(certificate.common_name, "certificate")
        else:
            raise Unauthenticated(
                "the client certificate must have exactly one common name, or else exactly one "
                "URI or DNS name"
            )
        if certificate is not None:
            expires_s = min(login.expires_s, certificate.expires_s)
            login = login._replace(
                serial=certificate.serial,
                expires_s=expires_s,
                path=certificate.path,
                account=account_of(certificate.common_name),
                workplace=certificate.workplace,
            )
        if (reason := self.why_invalid(login, now_s)) is not None:
            raise Unauthenticated(reason, principal=login.principal)
        return login

    def cram_md5(self, challenge: bytes, response: bytes) -> Login:
        """Identify a peer from its response to a CRAM-MD5 challenge, or raise Unauthenticated."""
        given_name, _, given = response.rpartition(b" ")
        name = given_name.decode(errors="replace")
        key = self.keys.get(name)
        # Compute it even for unknown principals, so that timing does not reveal which exist.
        expected = hmac.digest((key or "").encode(), challenge, "md5").hex().encode()
        if not hmac.compare_digest(given, expected) or key is None:
            raise Unauthenticated("CRAM-MD5: invalid credentials")
        return Login(name, "cram-md5", digest_of(key))

    def why_invalid(self, login: Login, now_s: float) -> str | None:
        """Return why an earlier login no longer holds, or None if it still does."""
        if login.serial in self.revoked:
            return f"the client certificate with serial number {login.serial:x} was revoked"
        if login.path and (reason := self._why_untrusted(login.path)) is not None:
            return reason
        if now_s >= login.expires_s:
            return "the token or client certificate has expired"
        if login.method == "token":
            entry = self.tokens.get(login.digest)
            if entry is None or entry.principal != login.principal or now_s >= entry.expires_s:
                return "the token was revoked"
        uses_secret = login.method in ("basic", "cram-md5")
        if uses_secret and self.secrets.get(login.principal or "") != login.digest:
            return "the secret was changed or removed"
        account = login.account or account_of(login.principal)
        # An unknown account has no rights, but is not rejected here. A standby learns of a first
        # login a moment after the leader, and must already redirect that account's first command.
        if account is None or account not in self.admission.accounts:
            return None
        return self.admission.refusal(account)

    def why_ended(self, login: Login, now_s: float) -> str | None:
        """Return why an open stream must end, or None if it may go on.

        Like an SSH session, the stream of a Unix account outlasts its short-lived certificate.
        Otherwise the expiry would end shells and attached work every day. A stream that an
        account's work has opened does so only while the account has work on that agent.
        """
        if login.account is not None and self.admission.is_present(login.account, login.workplace):
            login = login._replace(expires_s=float("inf"))
        return self.why_invalid(login, now_s)

    def _why_untrusted(self, path: tuple[PathEntry, ...]) -> str | None:
        is_trusted = False
        for depth, (issuer, serial, key) in enumerate(path):
            if (issuer, serial) in self.revocations:
                if depth:
                    return f"the certificate authority {path[depth - 1].issuer} was revoked"
                return f"the client certificate with serial number {serial:x} was revoked"
            is_trusted = is_trusted or key in self.authorities
        if not is_trusted:
            return f"the certificate authority {path[0].issuer} is no longer trusted"
        return None

    def _from_header(self, header: str) -> Login:
        scheme, _, value = header.strip().partition(" ")
        name: str | None = None
        if scheme.lower() == "basic":
            name, value = _basic_parts(value)
        elif scheme.lower() == "bearer":
            value = value.strip()
        elif scheme.lower().startswith("token=") and not value:
            # DC/OS-style "token=VALUE" authorization, which Marathon clients send.
            value = scheme.partition("=")[2]
        else:
            raise Unauthenticated(_INVALID)
        digest = digest_of(value)
        if name is not None and hmac.compare_digest(digest, self.secrets.get(name, b"")):
            return Login(name, "basic", digest)
        # Mesos clients know only Basic, so a token also serves as its principal's secret.
        entry = self.tokens.get(digest)
        if entry is None or name not in (None, entry.principal):
            raise Unauthenticated(_INVALID)
        return Login(entry.principal, "token", digest, expires_s=entry.expires_s)


def _basic_parts(encoded: str) -> tuple[str, str]:
    try:
        # As in Mesos, neither part may contain a colon.
        name, secret = base64.b64decode(encoded.strip(), validate=True).decode().split(":")
    except ValueError:
        raise Unauthenticated(_INVALID) from None
    return name, secret


def basic_header(principal: str, secret: str) -> str:
    """Return the Authorization value for a principal and its secret."""
    return "Basic " + base64.b64encode(f"{principal}:{secret}".encode()).decode()
