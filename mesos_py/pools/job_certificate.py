"""Certificates that are valid only within one job."""

from __future__ import annotations

import datetime
from dataclasses import dataclass, field
from typing import Final

# A job may run for any length of time, and nothing trusts the certificate afterwards.
_LIFETIME: Final = datetime.timedelta(days=3650)


@dataclass(frozen=True, slots=True)
class JobCertificate:
    """A PEM certificate and key, and an authority that has signed nothing else."""

    ca: str
    cert: str
    key: str = field(repr=False)

    @classmethod
    def create(cls, host: str) -> JobCertificate:
        """Create a client and server certificate for `host`, and discard the authority's key."""
        from mesos_py.security.tls import certificates

        now = datetime.datetime.now(datetime.UTC)
        authority = certificates.create_authority("mesos-py job authority", now, _LIFETIME)
        pair = certificates.issue(authority, "mesos-py job", [host], now, _LIFETIME)
        ca, cert = (certificates.pem_of(each.certificate).decode() for each in (authority, pair))
        return cls(ca, cert, pair.key_pem.decode())
