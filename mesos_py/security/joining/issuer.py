"""The rules by which a master signs the certificates of daemons and Unix accounts. No I/O."""

from __future__ import annotations

import datetime
import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from mesos_py.errors import Forbidden, Refused, Unauthenticated, Unavailable
from mesos_py.security.authority import LOCAL_HOSTS
from mesos_py.security.directory.ca import entry_of
from mesos_py.security.joining import members
from mesos_py.security.joining.requests import Request
from mesos_py.security.logins.names import PREFIX
from mesos_py.security.tls import certificates
from mesos_py.security.tls.certificates import KeyPair
from mesos_py.security.tls.chains import TrustStore
from mesos_py.security.tls.revocation import Revocations

# How long after its expiry a certificate can still be renewed.
RENEWAL_GRACE: Final = datetime.timedelta(days=365)
_NEW_TOKEN: Final = "write a new token with `mesos-py setup token`"


class Approval(NamedTuple):
    """An approved certificate request, with the principal for which to issue the certificate."""

    principal: str
    membership: int
    is_renewal: bool = False
    # Whether the host may take the name of an agent that the cluster already has.
    may_replace: bool = True
    # Whether the credential is for this host's name. Otherwise the host must prove its name.
    is_named: bool = True


@dataclass(frozen=True)
class Issuer:
    """A master's intermediate CA, with the trusted CAs and revocations at the time `now`."""

    pair: KeyPair
    masters: Sequence[str]
    lifetime: datetime.timedelta
    trust: TrustStore
    revocations: Revocations
    now: datetime.datetime
    # Further names of the masters.
    aliases: Sequence[str] = ()

    def approve(self, request: Request) -> Approval:
        """Approve an agent's request for a first or a renewed certificate, or raise Refused."""
        path = self.trust.path(request.credential)
        if path is None:
            raise Unauthenticated("the token or certificate is not from this cluster's CA")
        self._require_not_revoked(path)
        if request.host in self.aliases:
            raise Refused(f"host: {request.host!r}: is an alias of the masters")
        principal = members.principal_for(members.AGENT_PREFIX, request.host)
        # Accept a join credential only if the root CA signed it directly, so that a master's
        # intermediate CA cannot create join tokens.
        if len(path) == 2:
            return self._approve_join(request, principal)
        return self._approve_renewal(request, principal)

    def sign(
        self,
        key: ec.EllipticCurvePublicKey,
        principal: str,
        host: str,
        membership: int | None = None,
    ) -> bytes:
        """Issue a daemon's certificate and return its PEM chain.

        Raises Unavailable if peers would reject this master's intermediate CA.
        """
        own = self._usable_certificate()
        aliases = self.aliases if principal == members.MASTER else ()
        hosts = list(dict.fromkeys((host, *aliases, *LOCAL_HOSTS)))
        leaf = certificates.certify(
            self.pair, key, principal, hosts, self.now, self.lifetime, membership
        )
        return certificates.pem_of(leaf) + certificates.pem_of(own)

    def sign_account(
        self,
        key: ec.EllipticCurvePublicKey,
        name: str,
        lifetime: datetime.timedelta,
        workplace: str = "",
    ) -> bytes:
        """Issue a Unix account's client certificate like `sign`; see `Login.workplace`."""
        own = self._usable_certificate()
        leaf = certificates.certify(
            self.pair, key, PREFIX + name, (), self.now, lifetime, workplace=workplace
        )
        return certificates.pem_of(leaf) + certificates.pem_of(own)

    def _usable_certificate(self) -> x509.Certificate:
        own = self.pair.certificate
        if entry_of(own) in self.revocations.entries or self.trust.path([own]) is None:
            raise Unavailable("this master's issuer was revoked or is not trusted")
        if (reason := certificates.why_not_current(own, self.now)) is not None:
            raise Unavailable(f"this master's issuer cannot sign: {reason}")
        return own

    def _require_not_revoked(self, path: Sequence[x509.Certificate]) -> None:
        for each in path:
            numbers = {each.serial_number, certificates.membership_of(each)}
            if not self.revocations.own_serials.isdisjoint(numbers):
                raise Unauthenticated(f"{certificates.common_name(each)} was revoked; {_NEW_TOKEN}")

    def _approve_join(self, request: Request, principal: str) -> Approval:
        name = certificates.common_name(request.credential[0])
        # An agent on a master's host may join under that host's name by signing with the master's
        # intermediate CA.
        is_on_master = name == members.principal_for(members.ISSUER_PREFIX, request.host)
        if not is_on_master and name not in (members.JOIN, members.REPLACE):
            raise Unauthenticated(f"the certificate of {name!r} is not a join token")
        if (reason := certificates.why_not_current(request.credential[0], self.now)) is not None:
            raise Unauthenticated(f"the join token is not valid: {reason}; {_NEW_TOKEN}")
        if request.host in self.masters and not is_on_master:
            raise Refused(f"host: {request.host!r}: is the name of a master")
        named = certificates.hosts_of(request.credential[0])
        if named and request.host not in named:
            raise Forbidden(f"host: {request.host!r}: the token is only for {', '.join(named)}")
        membership = members.current_membership(principal, self.revocations.own_serials)
        return Approval(
            principal,
            membership,
            may_replace=name != members.JOIN,
            is_named=is_on_master or bool(named),
        )

    def _approve_renewal(self, request: Request, principal: str) -> Approval:
        old = request.credential[0]
        membership = certificates.membership_of(old)
        is_same = certificates.common_name(old) == principal and old.public_key() == request.key
        if membership is None or not is_same:
            raise Unauthenticated("a renewal must keep the name and key of an agent's certificate")
        if self.now > old.not_valid_after_utc + RENEWAL_GRACE:
            days = RENEWAL_GRACE.days
            raise Unauthenticated(f"the certificate expired over {days} days ago; {_NEW_TOKEN}")
        return Approval(principal, membership, is_renewal=True)


def require_own_name(host: str, addresses: Sequence[str], peer: str) -> None:
    """Raise Forbidden unless the sender of a request, `peer`, is the host that it names."""
    if _machine(peer) not in map(_machine, addresses):
        raise Forbidden(
            f"host: {host!r}: is {addresses[0]}, but the request comes from {peer}; behind NAT or "
            f"with several networks, use a token from `mesos-py setup token DIR --agent {host}`"
        )


def _machine(text: str) -> str:
    address = ipaddress.ip_address(text.partition("%")[0])
    address = getattr(address, "ipv4_mapped", None) or address
    return "loopback" if address.is_loopback else str(address)
