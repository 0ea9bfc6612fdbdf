"""The interface between the wrapper and a batch system."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from frameworks.torque.core.records import Job, Node, Size
from mesos_py import MesosPyError

# Batch system commands normally take milliseconds, so a slower one is considered hung.
COMMAND_TIMEOUT_S: Final = 30.0
_MAX_ERROR_CHARS: Final = 500


class BatchError(MesosPyError):
    """A failure of a batch system command."""

    code = "batch_error"


@dataclass(frozen=True, slots=True)
class Daemon:
    """The command that runs a node daemon, and the agent port that it needs, if any."""

    command: tuple[str, ...]
    environment: Mapping[str, str]
    port: int | None


class Backend(Protocol):
    """An adapter for one batch server and its nodes.

    Job and node operations are idempotent and raise BatchError if the server does not respond.
    """

    one_per_agent: bool
    # Whether a node can be restricted to jobs that finish before a deadline.
    keeps_time: bool
    # Memory of each node task that is unavailable to jobs.
    overhead_mb: int

    def start(self) -> None:
        """Start the server with its saved state unless it is running. Raises MesosPyError."""

    def alive(self) -> bool:
        """Return whether the server's processes are running."""

    def stop(self) -> None:
        """Stop the server. Queued jobs are kept for the next `start`."""

    def user_environment(self) -> dict[str, str]:
        """Return the environment variables that point user commands at the server."""

    def jobs(self) -> list[Job]:
        """Return all unfinished jobs in scheduling order."""

    def nodes(self) -> list[Node]:
        """Return the nodes on the server that belong to this wrapper."""

    def daemon(self, name: str, size: Size, address: str) -> Daemon:
        """Return the daemon command for a node. `address` comes from `place`."""

    def place(self, number: int, hostname: str) -> str:
        """Choose the address of node `number` on an agent, or "" to use the machine's own."""

    def register(self, name: str, size: Size, address: str, life_s: float | None) -> None:
        """Add a node to the server before its daemon starts.

        If `life_s` is set, the node accepts only jobs that finish within that time.
        """

    def drain(self, name: str, why: str) -> None:
        """Stop scheduling new jobs on a node."""

    def resume(self, name: str) -> None:
        """Resume scheduling jobs on a drained node."""

    def lose(self, name: str, why: str) -> None:
        """Remove a node whose daemon is gone. Requeue its rerunnable jobs and fail the others.

        Unknown nodes are ignored. The call may fail while jobs are completing and must be retried.
        """

    def tell(self, job_id: str, why: str) -> None:
        """Set a job's comment to why it cannot run, or clear it with "". Ignore finished jobs."""


def run(
    argv: Sequence[str], environment: Mapping[str, str], timeout_s: float = COMMAND_TIMEOUT_S
) -> str:
    """Run a command and return its stdout.

    Raises BatchError if the command fails, times out or is not installed.
    """
    try:
        done = subprocess.run(
            argv,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
            check=False,
        )
    except OSError as error:
        raise BatchError(f"{argv[0]}: {error.strerror}") from error
    except subprocess.TimeoutExpired as error:
        raise BatchError(f"{argv[0]} timed out after {timeout_s:.0f} s") from error
    if done.returncode:
        message = " ".join((done.stderr or done.stdout).split())[:_MAX_ERROR_CHARS]
        raise BatchError(
            f"{' '.join(argv)[:_MAX_ERROR_CHARS]}: {message or f'exit code {done.returncode}'}"
        )
    return done.stdout
