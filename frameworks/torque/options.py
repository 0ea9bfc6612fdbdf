"""Options of the batch framework."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from mesos_py import InvalidValue
from mesos_py.pools.core.pool import PoolRules


@dataclass(frozen=True, slots=True, kw_only=True)
class TorqueOptions:
    """The validated options of `mesos-py torque up`. `UpFlags` describes each field.

    The field names are the keys of options.json and must not change.
    """

    master: str
    state_dir: Path
    backend: Literal["slurm", "torque"] = "slurm"
    name: str = "torque"
    role: str = "*"
    user: str = ""
    min_nodes: int = 0
    max_nodes: int = 100
    idle_s: float = 60.0
    start_s: float = 60.0
    ip: str = "127.0.0.1"
    port: int = 0
    node_port: int = 0
    munge_socket: Path | None = None
    job_mem_mb: int = 256
    beyond_guarantee: bool = False
    poll_s: float = 1.0
    failover_s: float = 7 * 24 * 3600.0

    def __post_init__(self) -> None:
        """Raise InvalidValue if the options are inconsistent."""
        if self.min_nodes > self.max_nodes:
            raise InvalidValue(
                "min-nodes", self.min_nodes, f"is above --max-nodes, {self.max_nodes}"
            )
        if not self.on_one_machine and self.backend == "slurm" and self.munge_socket is None:
            raise InvalidValue(
                "munge-socket",
                "",
                f"must be given with --ip {self.ip}: all machines need a munged with the same key",
            )

    @property
    def on_one_machine(self) -> bool:
        return self.ip.startswith("127.")

    def rules(self, one_per_agent: bool) -> PoolRules:
        return PoolRules(
            min_size=self.min_nodes,
            max_size=self.max_nodes,
            start_s=self.start_s,
            idle_s=self.idle_s,
            one_per_agent=one_per_agent,
        )
