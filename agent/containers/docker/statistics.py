"""Conversion of Docker statistics to the usage keys that isolators report."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from agent.containers.docker.limits import CPU_PERIOD_US, Limits

_NS: Final = 1e9
# Values at or above this mean "unlimited" (cgroup v1 rounds the maximum to pages).
_NO_LIMIT: Final = 1 << 60
_NET: Final = (
    ("rx_bytes", "net_rx_bytes"),
    ("tx_bytes", "net_tx_bytes"),
    ("rx_packets", "net_rx_packets"),
    ("tx_packets", "net_tx_packets"),
    ("rx_dropped", "net_rx_dropped"),
    ("tx_dropped", "net_tx_dropped"),
)


def usage_of(stats: Mapping[str, Any], limits: Limits) -> dict[str, float]:
    """Convert a cgroup v1 or v2 `stats` response, omitting values that it lacks."""
    usage: dict[str, float] = {}
    _cpu(_part(stats, "cpu_stats"), usage)
    if limits.cpu_quota_us:
        usage["cpu_limit_cores"] = limits.cpu_quota_us / CPU_PERIOD_US
    _memory(_part(stats, "memory_stats"), usage)
    pids = _part(stats, "pids_stats")
    _copy_value(usage, "pids", pids, "current")
    _copy_value(usage, "pids_limit", pids, "limit")
    if not 0 < usage.get("pids_limit", 1) < _NO_LIMIT:
        del usage["pids_limit"]
    blkio = _part(stats, "blkio_stats")
    _io(usage, blkio.get("io_service_bytes_recursive"), "io_read_bytes", "io_write_bytes")
    _io(usage, blkio.get("io_serviced_recursive"), "io_reads", "io_writes")
    networks = _part(stats, "networks")
    for docker_key, usage_key in _NET:
        found = [_number(_part(networks, name), docker_key) for name in networks]
        if found:
            usage[usage_key] = sum(each or 0.0 for each in found)
    return usage


def _cpu(cpu: Mapping[str, Any], usage: dict[str, float]) -> None:
    used = _part(cpu, "cpu_usage")
    _copy_value(usage, "cpu_user_seconds", used, "usage_in_usermode", 1 / _NS)
    _copy_value(usage, "cpu_system_seconds", used, "usage_in_kernelmode", 1 / _NS)
    throttling = _part(cpu, "throttling_data")
    _copy_value(usage, "cpu_periods", throttling, "periods")
    _copy_value(usage, "cpu_throttled_periods", throttling, "throttled_periods")
    _copy_value(usage, "cpu_throttled_seconds", throttling, "throttled_time", 1 / _NS)


def _memory(memory: Mapping[str, Any], usage: dict[str, float]) -> None:
    _copy_value(usage, "memory_bytes", memory, "usage")
    _copy_value(usage, "memory_peak_bytes", memory, "max_usage")
    if 0 < (_number(memory, "limit") or 0) < _NO_LIMIT:
        _copy_value(usage, "memory_limit_bytes", memory, "limit")
    details = _part(memory, "stats")
    for usage_key, names in (
        ("memory_rss_bytes", ("total_rss", "anon", "rss")),
        ("memory_cache_bytes", ("total_cache", "file", "cache")),
    ):
        found = next((name for name in names if name in details), None)
        if found is not None:
            _copy_value(usage, usage_key, details, found)


def _io(usage: dict[str, float], rows: Any, read: str, write: str) -> None:
    """Sum the per-device read and write counters into `usage`, if there are any."""
    for row in rows if isinstance(rows, list) else ():
        name = {"read": read, "write": write}.get(str(row.get("op", "")).lower())
        if name is not None:
            usage[name] = usage.get(name, 0.0) + (_number(row, "value") or 0.0)


def _part(whole: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    part = whole.get(name)
    return part if isinstance(part, Mapping) else {}


def _number(part: Mapping[str, Any], name: str) -> float | None:
    value = part.get(name)
    return float(value) if isinstance(value, (int, float)) else None


def _copy_value(
    usage: dict[str, float],
    usage_key: str,
    part: Mapping[str, Any],
    docker_key: str,
    factor: float = 1.0,
) -> None:
    value = _number(part, docker_key)
    if value is not None:
        usage[usage_key] = value * factor
