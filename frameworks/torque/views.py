"""The status.json file, which the wrapper writes for `mesos-py torque status`."""

from __future__ import annotations

import json
import os
from dataclasses import asdict, dataclass, field
from pathlib import Path

import psutil

from mesos_py import MesosPyError
from mesos_py.base.atomic_files import write_atomically
from mesos_py.formats import FORMAT_KEY, pop_format


@dataclass(frozen=True, slots=True)
class NodeView:
    """The status of one node. `idle_s` is None while it is busy or starting."""

    name: str
    host: str
    agent_id: str
    phase: str
    cpus: int
    mem_mb: int
    idle_s: float | None


@dataclass(slots=True)
class View:
    """A status snapshot. The field names are the keys of status.json and of --json.

    Attributes:
        running, waiting, held: Job counts.
        never: The reason why each infeasible job cannot run, by job id.
        waits_for: Why feasible jobs are waiting.
        problem: The latest batch server error.
        pid, since_s: The process id and wall-clock start time of the wrapper.
    """

    nodes: list[NodeView] = field(default_factory=list)
    running: int = 0
    waiting: int = 0
    held: int = 0
    never: dict[str, str] = field(default_factory=dict)
    waits_for: str = ""
    problem: str = ""
    pid: int = 0
    since_s: float = 0.0

    @property
    def wrapper_running(self) -> bool:
        """Whether the wrapper that wrote this snapshot is running. Needs no privileges."""
        try:
            process = psutil.Process(self.pid)
            return (
                process.create_time() == self.since_s and process.status() != psutil.STATUS_ZOMBIE
            )
        except psutil.Error:
            return False

    def write(self, path: Path) -> None:
        """Write the snapshot with this process's id and start time. Raises OSError."""
        self.pid = os.getpid()
        self.since_s = psutil.Process().create_time()
        write_atomically(path, json.dumps({FORMAT_KEY: 1, **asdict(self)}, indent=1) + "\n")


def read(path: Path) -> View:
    """Load a status snapshot. Raises MesosPyError if it is missing or damaged."""
    try:
        content = json.loads(path.read_text())
        pop_format(path, content)
        content["nodes"] = [NodeView(**each) for each in content["nodes"]]
        return View(**content)
    except FileNotFoundError:
        raise MesosPyError(f"no batch server found in {path.parent}") from None
    except (ValueError, KeyError, TypeError) as error:
        raise MesosPyError(f"{path} is damaged: {error!r}") from error
