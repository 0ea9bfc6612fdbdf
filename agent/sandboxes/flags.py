"""Flags for the fetcher, sandbox garbage collection and log rotation."""

from __future__ import annotations

from dataclasses import dataclass

from agent.fetcher import fetcher
from agent.sandboxes import collector, manager, rotation
from agent.sandboxes.logfile import MAX_PARTS
from mesos_py.config import flags
from mesos_py.config.flags import at_least, between, flag


@dataclass(frozen=True)
class SandboxFlags:
    """Sandbox flags, inherited by `AgentFlags`."""

    fetcher_cache_size_bytes: int = flag(
        2 << 30,
        kind=flags.size_bytes,
        group="Fetcher",
        help="Size of the fetcher cache; 0 disables it",
    )
    fetcher_stall_timeout_s: float = flag(
        60.0,
        kind=flags.duration_s,
        check=at_least(0.01),
        group="Fetcher",
        help="Time without receiving data after which a download fails",
    )
    fetcher_timeout_s: float = flag(
        1800.0,
        kind=flags.duration_s,
        check=at_least(0.01),
        group="Fetcher",
        help="Timeout for fetching and extracting all URIs of a task, without time in the queue",
    )
    fetcher_max_size_bytes: int = flag(
        10 << 30,
        kind=flags.size_bytes,
        check=at_least(1),
        group="Fetcher",
        help="Maximum total size of the data fetched and extracted for a task",
    )
    frameworks_home: str | None = flag(
        None,
        kind=flags.text,
        group="Fetcher",
        help="Base directory for URIs that are relative paths",
    )
    venv_cache_size_bytes: int = flag(
        50 << 30,
        kind=flags.size_bytes,
        group="Fetcher",
        help="Size of all Python package caches above which the largest are emptied",
    )
    outputs_retention_s: float = flag(
        2_592_000.0,
        kind=flags.duration_s,
        check=at_least(0.01),
        group="Sandboxes and task logs",
        help="Time to keep the results and logs of a run",
    )
    gc_delay_s: float = flag(
        604_800.0,
        kind=flags.duration_s,
        check=at_least(0),
        group="Sandboxes and task logs",
        help="Maximum time to keep a completed task's sandbox, apart from results; "
        "shrinks as the disk fills",
    )
    gc_disk_headroom: float = flag(
        0.1,
        kind=flags.number,
        check=between(0, 1),
        group="Sandboxes and task logs",
        help=(
            "Fraction of the disk to keep free; with less, the completed sandboxes of the user "
            "who stores most are removed at once, apart from results"
        ),
    )
    disk_watch_interval_s: float = flag(
        60.0,
        kind=flags.duration_s,
        check=at_least(0.01),
        group="Sandboxes and task logs",
        help="Interval between checks for disk usage and expired sandboxes",
    )
    max_log_size_bytes: int = flag(
        100 << 20,
        kind=flags.size_bytes,
        group="Sandboxes and task logs",
        help="Size at which a running task's stdout or stderr is rotated; 0 disables rotation",
    )
    max_log_files: int = flag(
        3,
        kind=flags.integer,
        check=between(1, MAX_PARTS),
        group="Sandboxes and task logs",
        help="Number of rotated files to keep per log",
    )
    max_log_backlog_bytes: int = flag(
        2 << 30,
        kind=flags.size_bytes,
        group="Sandboxes and task logs",
        help="Output that `mesos-py run` has not read yet is exempt from rotation "
        "up to this size per log",
    )

    def sandbox_limits(self, *, evict: bool = False) -> manager.Limits:
        return manager.Limits(
            collector=collector.Limits(
                gc_delay_s=self.gc_delay_s,
                headroom=self.gc_disk_headroom,
                interval_s=self.disk_watch_interval_s,
                evict=evict,
                outputs_retention_s=self.outputs_retention_s,
            ),
            venv_cache_bytes=self.venv_cache_size_bytes,
            rotation=rotation.Limits(
                max_bytes=self.max_log_size_bytes,
                max_parts=self.max_log_files,
                max_backlog_bytes=self.max_log_backlog_bytes,
            ),
        )

    def fetcher_limits(self) -> fetcher.Limits:
        return fetcher.Limits(
            cache_bytes=self.fetcher_cache_size_bytes,
            stall_timeout_s=self.fetcher_stall_timeout_s,
            timeout_s=self.fetcher_timeout_s,
            max_bytes=self.fetcher_max_size_bytes,
            frameworks_home=self.frameworks_home,
        )
