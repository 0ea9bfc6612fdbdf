"""Renew a daemon's certificate before it expires.

A renewal keeps the key and replaces one file, so a crash cannot leave a mismatched pair.
"""

from __future__ import annotations

import asyncio
import datetime
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from cryptography import x509

from mesos_py.base.atomic_files import write_durably
from mesos_py.base.backoff import next_delay_s
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.security.directory.ca import now, read_certificate
from mesos_py.security.guard import Guard
from mesos_py.security.joining import members
from mesos_py.security.tls import certificates
from mesos_py.telemetry import logs

log = logs.get("security")

# The wall clock can jump, so the daemon polls instead of sleeping until the due time.
_POLL_S: Final = 30.0
_MAX_RETRY_S: Final = 600.0


def is_due(certificate: x509.Certificate, moment: datetime.datetime) -> bool:
    """Return whether a certificate should be renewed, which is after 40 to 50% of its lifetime."""
    # Use the random serial number as jitter, so that agents that joined together do not renew
    # together.
    share_left = 0.5 + certificate.serial_number % 10_000 / 100_000
    due = certificate.not_valid_after_utc - certificates.lifetime_of(certificate) * share_left
    return not certificate.not_valid_before_utc <= moment < due


def is_from_former_master(chain: Sequence[x509.Certificate], masters: Sequence[str]) -> bool:
    """Return whether none of `masters` issued a certificate. False if the masters are unknown."""
    issuers = {members.principal_for(members.ISSUER_PREFIX, each) for each in masters}
    return bool(issuers) and certificates.common_name(chain[-1]) not in issuers


class Renewal:
    """A renewer of a daemon's certificate file.

    `obtain` is a blocking function that returns a new certificate chain in PEM form. `masters`
    returns the hosts of the current masters. A certificate from any other master is renewed early,
    so that the operator can revoke that master's issuer without locking out agents.
    """

    def __init__(
        self, path: Path, obtain: Callable[[], bytes], masters: Callable[[], Sequence[str]] = tuple
    ) -> None:
        self._masters = masters
        self._path = path
        self._obtain = obtain

    def renew(self) -> str:
        """Replace the certificate. Return "" on success, or else log and return the error."""
        try:
            write_durably(self._path, self._obtain())
        except (MesosPyError, OSError) as error:
            log.error("cannot renew the certificate", error=error)
            return str(error)
        log.info("certificate renewed", path=str(self._path))
        return ""

    def renew_if_unusable(self) -> None:
        """Renew the certificate if it is missing, damaged or outside its validity period.

        The daemon could not start with such a certificate, for example after a long outage.
        """
        try:
            found = read_certificate(self._path)
        except InvalidValue:
            found = None
        if found is None or certificates.why_not_current(found, now()) is not None:
            self.renew()

    async def run(self, guard: Guard) -> None:
        """Renew the daemon's certificate whenever a renewal is due, until cancelled."""
        assert guard.tls is not None
        delay_s = _POLL_S
        while True:
            current, error = guard.tls.current.chain[0], ""
            is_orphaned = is_from_former_master(guard.tls.current.chain, self._masters())
            if is_orphaned or is_due(current, now()):
                error = await asyncio.to_thread(self.renew)
                guard.reload()
            guard.renewal_error = error
            delay_s = next_delay_s(delay_s, _MAX_RETRY_S) if error else _POLL_S
            tenth_s = max(1.0, certificates.lifetime_of(current).total_seconds() / 10)
            await asyncio.sleep(min(delay_s, tenth_s))
