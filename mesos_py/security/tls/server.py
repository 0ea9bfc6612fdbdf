"""The TLS side of a server, for asyncio and gRPC listeners."""

from __future__ import annotations

import ipaddress
import ssl
from typing import TYPE_CHECKING

from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.security.flags import DaemonSecurityFlags, SecurityFlags
from mesos_py.security.identity import Identity
from mesos_py.security.reloading import Reloadable, is_world_readable
from mesos_py.security.tls.contexts import CERT_FIELD, KEY_FIELD, Tls, TlsFiles
from mesos_py.transport import json_calls

if TYPE_CHECKING:
    import grpc


class ServerTls:
    """The current certificates of a server, and the rules for its clients."""

    def __init__(
        self,
        files: TlsFiles,
        require_client_cert: str = "grpc",
        allow_plaintext: str = "never",
        *,
        serves_grpc: bool = False,
    ) -> None:
        """Load the files. Raises InvalidValue."""
        self._files = files
        self._serves_grpc = serves_grpc
        self._require = require_client_cert if files.ca is not None else "never"
        self._allow_plaintext = allow_plaintext
        self._contexts: dict[str, ssl.SSLContext] = {}
        self.source = Reloadable("certificates", (files.ca, files.cert, files.key), self._load)
        self.identity = Identity.of_server(self.source)

    @classmethod
    def from_flags(cls, flags: SecurityFlags) -> ServerTls | None:
        """Return the TLS settings, or None if TLS is off. Raises InvalidValue."""
        files = TlsFiles(flags.tls_ca_file, flags.tls_cert_file, flags.tls_key_file)
        require, plaintext = flags.tls_require_client_cert, flags.tls_allow_plaintext
        if files.cert is None:
            if (
                files != TlsFiles()
                or flags.tls_crl_file
                or plaintext != "never"
                or require != "grpc"
            ):
                raise InvalidValue(CERT_FIELD, "", "is required by the other --tls-* settings")
            return None
        if files.ca is None and (require == "always" or flags.tls_crl_file is not None):
            raise InvalidValue("tls-ca-file", "", "is required to verify client certificates")
        return cls(files, require, plaintext, serves_grpc=isinstance(flags, DaemonSecurityFlags))

    @property
    def current(self) -> Tls:
        return self.source.value

    def _load(self) -> Tls:
        from mesos_py.security.tls import self_check

        key = self._files.key
        tls = Tls(self._files)
        # Parse the certificates now, so that a failed reload keeps the previous ones.
        _ = tls.hosts, tls.trust, tls.expires_s
        if key is not None and is_world_readable(key):
            raise HostNotReady(KEY_FIELD, str(key), "is readable by all users; run chmod o-r on it")
        if self._serves_grpc:
            self_check.check_grpc_key(tls)
        if tls.chain and not self._files.may_be_expired:
            self_check.check_handshake(tls)
        http = ssl.CERT_REQUIRED if self._require == "always" else ssl.CERT_OPTIONAL
        # grpcio cannot ask for an optional certificate, and both gRPC servers must behave alike.
        h2 = ssl.CERT_NONE if self._require == "never" else ssl.CERT_REQUIRED
        self._contexts = {
            "http/1.1": tls.server_context(http),
            "h2": tls.server_context(h2, "h2"),
            json_calls.PROTOCOL: tls.server_context(h2, json_calls.PROTOCOL),
        }
        return tls

    def context(self, protocol: str) -> ssl.SSLContext:
        """Return the context for a new connection of "http/1.1", "h2" or JSON calls."""
        return self._contexts[protocol]

    def allows_plaintext(self, peer_ip: str, local_ip: str) -> bool:
        """Return whether an HTTP client may skip TLS."""
        if self._allow_plaintext != "loopback":
            return self._allow_plaintext == "always"
        return peer_ip == local_ip or ipaddress.ip_address(peer_ip).is_loopback

    def grpc_credentials(self) -> grpc.ServerCredentials:
        """Create gRPC server credentials that follow reloads."""
        import grpc

        served = self.current

        def configuration(tls: Tls) -> grpc.ServerCertificateConfiguration:
            assert tls.key is not None
            assert tls.cert is not None
            return grpc.ssl_server_certificate_configuration([(tls.key, tls.cert)], tls.ca)

        def fetch() -> grpc.ServerCertificateConfiguration | None:
            # gRPC calls this from its own threads before each handshake.
            nonlocal served
            if served is self.current:
                return None
            served = self.current
            return configuration(served)

        return grpc.dynamic_ssl_server_credentials(
            configuration(served),
            fetch,  # type: ignore[arg-type]  # None keeps the current certificate
            self._require != "never",
        )

    def choose_host(self, ip: str | None, hostname: str) -> str:
        """Return the address to advertise: `ip` if the certificate covers it, else `hostname`.

        Raises InvalidValue if it covers neither, because no client could connect.
        """
        candidates = [each for each in (ip, hostname) if each]
        for host in candidates:
            if self.current.covers(host):
                return host
        reason = (
            f"is valid for {', '.join(self.current.hosts) or 'no host'}, but this daemon "
            f"advertises {' and '.join(candidates)}; "
            "set --hostname or issue the certificate for that host"
        )
        raise HostNotReady(CERT_FIELD, str(self._files.cert), reason)
