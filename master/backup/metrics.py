"""Prometheus metrics of backups, and of a registry left unused by a change of --zk."""

from __future__ import annotations

from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from master.backup.rotation import Rotation


def backup_families(prefix: str, rotation: Rotation | None, *, unused: bool) -> list[Metric]:
    """Collect the metrics, with `prefix` before each name."""
    text = "1 if adding or removing `--zk` has left this master's previous registry unused"
    found: list[Metric] = [GaugeMetricFamily(f"{prefix}registry_unused", text, value=unused)]
    if rotation is not None:
        found += [
            GaugeMetricFamily(
                f"{prefix}backup_last_success_timestamp_seconds",
                "Unix time of this master's newest backup, or 0. Only with `--backup-dir`",
                value=rotation.last_success_s,
            ),
            GaugeMetricFamily(
                f"{prefix}backup_failing",
                "1 if this master leads, and its last backup failed or lacks an upload. Only with "
                "`--backup-dir`",
                value=rotation.failing,
            ),
        ]
    return found
