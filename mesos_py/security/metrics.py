"""Prometheus metrics of a guard."""

from __future__ import annotations

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from mesos_py.security.guard import Guard


def security_families(prefix: str, guard: Guard) -> list[Metric]:
    """Collect the metrics, with `prefix` before each name."""
    prefix += "security_"
    found: list[Metric] = [
        CounterMetricFamily(
            f"{prefix}failed_logins", "Rejected credentials", value=guard.failed_logins
        ),
        CounterMetricFamily(
            f"{prefix}lost_audit_records", "Audit records not written", value=guard.lost_records
        ),
        GaugeMetricFamily(
            f"{prefix}stale_settings", "Settings that are out of date", value=guard.stale_settings
        ),
        GaugeMetricFamily(
            f"{prefix}policy_version", "Version of the applied policy", value=guard.policy_version
        ),
    ]
    if guard.tls is not None:
        name, text = f"{prefix}certificate_expiry_seconds", "Unix time of the chain's expiry"
        found.append(GaugeMetricFamily(name, text, value=guard.tls.current.expires_s))
    return found
