"""The interface between the runner and an MPI implementation.

The launcher (mpiexec) runs on the client machine and needs one proxy process on each host. Proxies
connect back to it, start the ranks and relay their standard streams. A backend builds the
launcher's command line and parses its proxy commands and tagged output. Ranks are assigned to hosts
in order.
"""

from __future__ import annotations

import shutil
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Final

from frameworks.mpi.core.streams import Marks
from mesos_py import MesosPyError

_VERSION_TIMEOUT_S: Final = 30.0


@dataclass(frozen=True)
class Host:
    """An entry in the launcher's host list. `name` is unique within the job."""

    name: str
    slots: int


@dataclass(frozen=True)
class Launch:
    """The inputs for building a launcher command line.

    Attributes:
        address: The launcher's address, reachable from all hosts.
        rank: The command that each rank runs.
        word: A random marker unique to this launch.
        agent: The ssh replacement command. See `Backend.last_printed`.
    """

    hosts: Sequence[Host]
    address: str
    rank: Sequence[str]
    word: bytes
    agent: Sequence[str]

    @property
    def ranks(self) -> int:
        return sum(host.slots for host in self.hosts)


@dataclass(frozen=True)
class Proxy:
    """The shell command that starts the proxy on the host with index `host`."""

    host: int
    command: str


class Backend(ABC):
    """An adapter for one MPI implementation."""

    # The value of --backend.
    name: ClassVar[str]
    # Launcher executable names, most specific first.
    programs: ClassVar[Sequence[str]]
    # The Debian package of the launcher.
    package: ClassVar[str]
    # The stdout line that ends the list of proxy commands. None if the launcher instead runs
    # `Launch.agent HOST COMMAND...` for each host.
    last_printed: ClassVar[bytes | None]
    # Exit codes of a proxy that lost its launcher.
    orphaned: ClassVar[Collection[int]]
    # Exit codes of a proxy that failed before starting any rank.
    unbegun: ClassVar[Collection[int]] = ()
    # Exit codes of a rank that aborted because it lost its connection to another.
    lost_peer: ClassVar[Collection[int]] = ()
    # Whether the launcher reports which ranks have called MPI_Init.
    tells_who_entered: ClassVar[bool] = False
    # Whether a proxy has ports of its own, through which it starts commands.
    proxy_listens: ClassVar[bool] = False
    # Whether proxies connect to the launcher over loopback if `Launch.address` says so.
    can_use_loopback: ClassVar[bool] = True

    def program(self) -> str:
        """Return the launcher's path. Raises MesosPyError if it is not installed."""
        for name in self.programs:
            path = shutil.which(name)
            if path is not None:
                return path
        raise MesosPyError(
            f"{self.programs[0]} is not installed; it is required for {self.name} jobs (Debian "
            f"package {self.package})"
        )

    def installed(self) -> Backend:
        """Return the adapter for the installed launcher's version.

        Raises MesosPyError if the launcher is missing, does not run or is too old.
        """
        program = self.program()
        try:
            done = subprocess.run(
                [program, "--version"],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                errors="replace",
                timeout=_VERSION_TIMEOUT_S,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise MesosPyError(f"{program} --version failed: {error}") from error
        return self.for_version(done.stdout)

    @abstractmethod
    def for_version(self, text: str) -> Backend:
        """Return the adapter for the launcher's `--version` output. Raises MesosPyError."""

    @abstractmethod
    def argv(self, launch: Launch) -> list[str]:
        """Return the launcher's command line."""

    @abstractmethod
    def environment(self) -> Mapping[str, str]:
        """Return extra environment variables for the launcher."""

    @abstractmethod
    def marks(self, launch: Launch, stream: str) -> Marks:
        """Return a parser for the rank tags in the launcher's "stdout" or "stderr"."""

    def printed(self, line: bytes) -> Proxy | None:
        """Parse a launcher stdout line as a proxy command, or return None."""
        return None

    def asked(self, host: str, args: Sequence[str]) -> Proxy | None:
        """Convert a `Launch.agent` call to a proxy command, or return None for an unknown host."""
        return None

    def is_state(self, line: bytes) -> bool:
        """Return whether a launcher stderr line is a state trace to hide from the user."""
        return False

    def split_state(self, data: bytes) -> tuple[bytes, bytes]:
        """Split a stderr line into output for the user and the state trace that ends it, if any.

        A trace can follow a rank's unterminated line.
        """
        return data, b""

    def all_entered(self, line: bytes) -> bool:
        """Return whether a state line reports that every rank has called MPI_Init."""
        return False

    def entered(self, line: bytes) -> int | None:
        """Return the rank number if a state line reports an MPI_Init call."""
        return None

    def failed(self, line: bytes) -> int | None:
        """Return the rank number if a state line reports a rank failure."""
        return None
