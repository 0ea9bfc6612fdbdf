"""Settings of an MPI job."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from frameworks.common.gang import GangRequest
from frameworks.mpi.backends.base import Backend
from mesos_py import CommandInfo, ContainerInfo


@dataclass(frozen=True)
class Settings:
    """The validated options of `mesos-py mpi run`.

    Attributes:
        request: The number of ranks, their resources and their placement.
        program: The command that each rank runs.
        env: Environment variables for the ranks and proxies.
        files: Local files to copy into the sandboxes.
        directory: The working directory of the ranks, or "" for the sandbox.
        address: The launcher's address, or "" to derive it from the route to the agents.
        timeout_s: The time limit of the whole command, including the wait for resources.
        time_limit_s: The limit of the ranks' run time.
        hold_s: An incomplete set of offers is held for one to two times this duration.
        shared: Whether to claim all slots with one transaction instead of collecting offers.
        secure: Whether the cluster uses TLS or authentication.
    """

    master: str
    name: str
    backend: Backend
    request: GangRequest
    program: Sequence[str]
    role: str = "*"
    user: str = ""
    env: Mapping[str, str] = field(default_factory=dict)
    uris: Sequence[CommandInfo.URI] = ()
    files: Sequence[Path] = ()
    container: ContainerInfo | None = None
    directory: str = ""
    address: str = ""
    priority: int = 0
    timeout_s: float | None = None
    time_limit_s: float | None = None
    start_timeout_s: float = 30.0
    hold_s: float = 0.7
    prefix: bool = True
    quiet: bool = False
    shared: bool = False
    secure: bool = False

    @property
    def limit_s(self) -> float | None:
        """The longest time that the ranks can run, or None if it is unlimited."""
        return min(filter(None, (self.time_limit_s, self.timeout_s)), default=None)
