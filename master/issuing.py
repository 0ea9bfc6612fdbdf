"""Load the CA with which the master issues certificates, and renew the master's own certificate."""

from __future__ import annotations

import datetime

from master.flags import MasterFlags
from mesos_py.base.cluster_ids import is_drill
from mesos_py.errors import InvalidValue
from mesos_py.security.directory.ca import now, read_pair
from mesos_py.security.directory.names import checked_host
from mesos_py.security.guard import Guard
from mesos_py.security.joining import master_list, members
from mesos_py.security.joining.issuer import Issuer
from mesos_py.security.joining.renewal import Renewal
from mesos_py.security.known_masters import MasterList
from mesos_py.security.tls import certificates
from mesos_py.security.tls.chains import TrustStore
from mesos_py.security.tls.contexts import CA_FIELD, KEY_FIELD, read_pem
from mesos_py.v1.types_pb2 import MasterInfo


class Issuing:
    """The issuing CA from --issuer-file. The constructor may raise InvalidValue."""

    def __init__(self, flags: MasterFlags, hostname: str) -> None:
        source = str(flags.issuer_file)
        if not (
            flags.issuer_file and flags.tls_ca_file and flags.tls_cert_file and flags.tls_key_file
        ):
            raise InvalidValue("--issuer-file", source, "requires --security-dir")
        self._pair = read_pair("--issuer-file", flags.issuer_file)
        # Require a CA certificate that is marked as issuing only for daemons. With an unmarked CA,
        # the master's key could issue a certificate for any principal.
        if not certificates.is_daemon_issuer(self._pair.certificate.subject):
            raise InvalidValue("--issuer-file", source, "is not from `mesos-py setup master`")
        self._host = checked_host("--hostname", hostname)
        masters = [checked_host("--issuer-masters", each) for each in flags.issuer_masters]
        self._masters = list(dict.fromkeys((*masters, self._host)))
        self._knows_all_masters = bool(masters)
        self._aliases = [checked_host("--issuer-aliases", each) for each in flags.issuer_aliases]
        self._lifetime = datetime.timedelta(seconds=flags.issuer_lifetime_s)
        self._ca_file, self._key_file = flags.tls_ca_file, flags.tls_key_file
        # Start with an empty `Guard`. The real one cannot be loaded until the master has a
        # certificate, which this object may first have to issue.
        self.guard = Guard()
        self.renewal = Renewal(flags.tls_cert_file, self._own_chain)

    def issuer(self) -> Issuer:
        """Return an `Issuer` that uses the current trusted CAs and CRLs. Raises InvalidValue."""
        if self.guard.tls is not None:
            trust = self.guard.tls.current.trust
        else:
            pem = read_pem(CA_FIELD, self._ca_file)
            trust = TrustStore(certificates.parse_bundle(CA_FIELD, str(self._ca_file), pem))
        revocations = self.guard.revocations
        return Issuer(
            self._pair,
            self._masters,
            self._lifetime,
            trust,
            revocations,
            now(),
            aliases=self._aliases,
        )

    def announce_masters(self, info: MasterInfo, cluster_id: str) -> None:
        """Add the signed list of masters to a leader's `info`. All masters use the same ports."""
        # A drill may share production's CA, and must not attract production's clients.
        if self._knows_all_masters and not is_drill(cluster_id):
            found = MasterList(cluster_id, self._masters, self._aliases, info.grpc_port, info.port)
            info.master_list.CopyFrom(master_list.sign(found._asdict(), self._pair))

    def _own_chain(self) -> bytes:
        key = certificates.parse_key(str(self._key_file), read_pem(KEY_FIELD, self._key_file))
        return self.issuer().sign(key.public_key(), members.MASTER, self._host)
