"""Check the expiry and renewal of certificates. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from mesos_py.cli.commands.doctor.facts import Probe, Unknown
from mesos_py.cli.commands.doctor.verdicts import OK, PROBLEM, WARNING, Verdict, skipped

# Automatic renewal happens 45 days before expiry, so a daemon that renews its certificate does not
# reach these thresholds.
EXPIRY_WARNING_DAYS: Final = 30
EXPIRY_PROBLEM_DAYS: Final = 7

RENEW: Final = "Renew it with `sudo mesos-py security issue` on a master."
RENEW_ZOOKEEPER: Final = "Renew the certificate or its CA, and restart one server at a time."
_RENEW_DAEMON: Final = (
    "See the daemon's log for the reason why the renewal fails, and "
    "docs/reference/security/certificates.md. If `mesos-py setup` did not install the daemon, "
    "renew the certificate with `mesos-py security issue`."
)
_RENEW_CA: Final = "Renew or replace the CA; see docs/operations/security.md."
_RENEW_CLIENT: Final = "Renew the certificate or CA in the directory that ?identity= in --zk names."


def expiry(expires_s: float, now_s: float, fix: str, authority: str = "") -> Verdict:
    """Check how soon a certificate chain expires.

    `fix` is the advice to show. If `authority` names a CA that expires first, the advice is to
    renew that CA instead.
    """
    days = (expires_s - now_s) / 86400
    message = f"expires in {days:.1f} days" if days > 0 else "has expired"
    if authority:
        message, fix = f"its CA ({authority}) {message}", _RENEW_CA
    if days >= EXPIRY_WARNING_DAYS:
        return Verdict(OK, message)
    return Verdict(PROBLEM if days < EXPIRY_PROBLEM_DAYS else WARNING, message, fix)


def of_daemon(probe: Probe, now_s: float) -> Iterator[Verdict]:
    """Check the certificates that a master or an agent uses."""
    metrics = {} if isinstance(probe.metrics, Unknown) else probe.metrics
    if isinstance(probe.expires_s, Unknown):
        yield skipped(probe.expires_s)
    elif probe.expires_s is not None:
        # The daemon's copy of a CA certificate can expire earlier than the copy on this host.
        own_s = metrics.get("security_certificate_expiry_seconds", probe.expires_s)
        authority = "in the daemon's files" if own_s < probe.expires_s else probe.authority
        yield expiry(min(own_s, probe.expires_s), now_s, _RENEW_DAEMON, authority)
    if metrics.get("security_certificate_renewal_failing"):
        yield Verdict(
            WARNING, "automatic renewal is failing", "See the daemon's log for the cause."
        )
    if (client_s := metrics.get("zookeeper_client_certificate_expiry_seconds")) is not None:
        verdict = expiry(client_s, now_s, _RENEW_CLIENT)
        yield verdict._replace(message=f"its identity for ZooKeeper {verdict.message}")
