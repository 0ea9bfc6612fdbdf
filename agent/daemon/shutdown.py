"""Shut down the agent, and decide whether its tasks and its agent ID are kept."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from agent.api.master_link import MasterLink
from agent.api.shell import Shell
from agent.checkpoint.store import Checkpoint, CheckpointUnwritable
from agent.containers.launcher import Launcher
from mesos_py.errors import MesosPyError, Refused
from mesos_py.telemetry import logs
from mesos_py.v1 import agent_pb2

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher

log = logs.get("agent")

# Shutdown timeouts for the last status acknowledgements and for sending UNREGISTER.
FINAL_ACK_TIMEOUT_S: Final = 2.0
UNREGISTER_TIMEOUT_S: Final = 3.0


class Shutdown:
    """The state of the agent's exit. Must be created on the event loop that runs the agent.

    The agent either *keeps* its tasks for its next start to recover, or *stops*, which kills the
    tasks, unregisters and discards the agent ID.

    Attributes:
        ended: Resolved when the daemon should exit.
        failure: The first fatal error, which the daemon raises after it has cleaned up.
        stop_requests: How often the agent was told to kill its tasks and exit.
        keep_tasks: Whether to leave tasks running on exit.
        started: Whether start-up got as far as serving requests.
        shell: The shell, once start-up has created it.
        link: The link to the master, once start-up has created it.
    """

    def __init__(self, tasks_on_exit: str) -> None:
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.failure: MesosPyError | None = None
        self.stop_requests = 0
        self.keep_tasks = False
        self.started = False
        self.shell: Shell | None = None
        self.link: MasterLink | None = None
        self._tasks_on_exit = tasks_on_exit
        # Whether all tasks have exited and the agent id should be discarded.
        self._discard_identity = False

    def end(self) -> None:
        """Exit, keeping or killing the tasks according to `--tasks-on-exit`."""
        if self._tasks_on_exit == "end" or self.stop_requests:
            self.stop()
            return
        self.keep_tasks = True
        log.info("agent exiting; tasks keep running")
        self.exit_now()

    def stop(self) -> None:
        """Kill all tasks gracefully, then exit. A second call skips the grace period."""
        self.stop_requests += 1
        if self.shell is None:
            self.exit_now()
            return
        log.info("agent stopping", at_once=self.stop_requests > 1)
        self.shell.stop(at_once=self.stop_requests > 1)

    def fail(self, error: MesosPyError) -> None:
        """Exit because of a fatal error. Only the first error counts."""
        if self.failure is None:
            log.error("agent must exit", error=error)
            self.failure = error
            self.end()

    def shut_down_by_master(self, reason: str, machine_down: bool) -> None:
        """Exit with an error because the master shut this agent down.

        The id stays in the checkpoint, so that an automatic restart, such as by systemd, does not
        rejoin the cluster as a new agent. Rejoining requires an explicit `--recover cleanup`,
        except after maintenance.
        """
        if self.failure is None:
            text = f"the master shut down this agent: {reason}; its tasks have ended"
            advice = "run `--recover cleanup` to start as a new agent"
            if machine_down:
                advice = "start it again, and it registers after `mesos-py maintenance stop`"
            self.failure = Refused(f"{text} ({advice})")
            log.error("agent must exit", error=self.failure)
        self.keep_tasks = True
        self.exit_now()

    def exit_now(self) -> None:
        """Complete the `ended` future, so that the daemon cleans up and exits. Idempotent."""
        if not self.ended.done():
            self.ended.set_result(None)

    # --- Clean-up steps, in the order in which they run ------------------------------------------

    async def leave_master(self) -> None:
        """Unregister from the master after a graceful stop.

        If the tasks are left running, the agent stays registered and only closes its `Shell`.
        """
        if self.keep_tasks:
            if self.shell is not None:
                self.shell.close()
        elif self.shell is not None and self.link is not None and self.stop_requests == 1:
            await self.shell.all_acknowledged(FINAL_ACK_TIMEOUT_S)
            leaving = agent_pb2.Call.Unregister(message="the agent was stopped")
            last = agent_pb2.Call(type=agent_pb2.Call.UNREGISTER, unregister=leaving)
            await self.link.finish(last, UNREGISTER_TIMEOUT_S)

    async def close_launchers(self, launcher: Launcher, docker: DockerLauncher | None) -> None:
        """Detach from the containers if `keep_tasks` is set. Otherwise, kill the containers."""
        if not self.started and not self.stop_requests and self._tasks_on_exit == "keep":
            self.keep_tasks = True  # a failed start must not kill running tasks
        if docker is not None:
            await (docker.detach() if self.keep_tasks else docker.close())
        if self.keep_tasks:
            await launcher.detach()
            return
        await launcher.close()
        if self.stop_requests:
            # No tasks remain to recover.
            self._discard_identity = True

    def close_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Close the checkpoint, discarding the agent id after a full shutdown."""
        if not self._discard_identity:
            checkpoint.close()
            return
        try:
            checkpoint.end()
        except CheckpointUnwritable as error:
            log.error(
                "checkpoint cannot be written; the next start reuses the agent id", error=error
            )
