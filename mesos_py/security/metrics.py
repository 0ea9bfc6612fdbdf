"""Prometheus metrics of a guard."""

from __future__ import annotations

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from mesos_py.security.guard import Guard


def security_families(prefix: str, guard: Guard) -> list[Metric]:
    """Collect the metrics, with `prefix` before each name."""
    prefix += "security_"
    found: list[Metric] = [
        CounterMetricFamily(
            f"{prefix}failed_logins",
            "Rejected credentials and handshakes, except handshakes that grpcio rejects",
            value=guard.failed_logins,
        ),
        CounterMetricFamily(
            f"{prefix}lost_audit_records",
            "Audit records that could not be written",
            value=guard.lost_records,
        ),
        GaugeMetricFamily(
            f"{prefix}stale_settings",
            "Files or a policy whose last change is not in effect, and revocation lists past "
            "their nextUpdate",
            value=guard.stale_settings,
        ),
        GaugeMetricFamily(
            f"{prefix}policy_version",
            "Version of the applied policy that this process enforces, or 0 for its own files",
            value=guard.policy_version,
        ),
    ]
    if guard.tls is not None:
        name = f"{prefix}certificate_expiry_seconds"
        text = "Unix time at which this server's certificate or a CA above it expires"
        found.append(GaugeMetricFamily(name, text, value=guard.tls.current.expires_s))
        name = f"{prefix}certificate_renewal_failing"
        text = "1 if the last attempt to renew this server's certificate failed"
        found.append(GaugeMetricFamily(name, text, value=bool(guard.renewal_error)))
    return found
