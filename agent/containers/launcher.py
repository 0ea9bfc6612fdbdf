"""The posix containerizer, which runs containers as host processes through the warden.

    fetch URIs -> pull an image -> prepare (user, sandbox, isolators) -> warden starts the process
    -> isolate and watch -> exit -> end isolation -> report exit -> clean up

For a task with set-up steps or sidecars, the process that the warden starts is a supervisor.

`Launcher` is the interface for the rest of the agent. The steps are in `agent.containers.posix`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from agent.containers.events import ProbedContainerEvents
from agent.containers.images.runtime import ImageRuntime
from agent.containers.posix import recovery
from agent.containers.posix.containers import Containers
from agent.containers.posix.launches import Launches
from agent.containers.supervisor import outcomes
from agent.containers.supervisor.protocol import NOTIFY
from agent.containers.warden.link import WardenLink
from agent.containers.warden.server import OnAgentLoss
from agent.core.recovery import SavedContainer
from agent.core.state.check_state import Outcome
from agent.core.state.effects import ContainerSpec, Signal
from agent.fetcher.fetcher import Fetcher
from agent.isolation.runner import IsolatorRunner
from agent.os_level.signalling.targets import Target
from agent.os_level.spawn import StartRequest
from agent.os_level.users import Users
from agent.sandboxes.temporary import TempDirs
from mesos_py.base.prctl import become_subreaper
from mesos_py.model.sidecars import MAIN
from mesos_py.model.stopping import SIGNALS
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb

# The placeholder container id for commands that the agent runs for itself through `run_probe`.
_AGENT = "agent"


class Launcher:
    """Launches and supervises posix containers. Must run on the main thread's event loop."""

    def __init__(
        self,
        work_dir: str,
        events: ProbedContainerEvents,
        fetcher: Fetcher,
        on_agent_loss: OnAgentLoss,
        recovery_timeout_s: float,
        *,
        users: Users,
        temp_dirs: TempDirs,
        images: ImageRuntime | None,
        private_volumes: bool,
    ) -> None:
        """Create the launcher.

        `on_agent_loss` decides whether containers survive this process. With WAIT, the warden kills
        them unless an agent reconnects within `recovery_timeout_s`. `private_volumes` closes named
        volumes to other users.
        """
        self._fetcher = fetcher
        self._warden = WardenLink(work_dir, self, on_agent_loss, recovery_timeout_s)
        self._containers = containers = Containers(work_dir, events, fetcher, self._warden, images)
        self._launches = Launches(
            containers, events, fetcher, users, temp_dirs, private_volumes=private_volumes
        )
        self.users = users
        self.images = images
        self.stdin = containers.stdin
        self.supervisors = containers.supervisors
        self.probes = containers.probes
        self.nested_processes = containers.nested_processes
        self.signals = containers.signals

    async def start(self, saved: Sequence[SavedContainer] = ()) -> None:
        """Attach to or start the warden, and recover the checkpointed containers in `saved`.

        Exits that happened while the agent was down are reported as events. Containers that the
        warden has but `saved` lacks are killed.
        """
        become_subreaper()
        self._fetcher.start()
        await recovery.recover(self._containers, saved)

    def __len__(self) -> int:
        return len(self._containers.tracked)

    @property
    def warden_pid(self) -> int:
        """The process ID of the current warden, or 0 while there is none."""
        client = self._warden.client
        return client.pid if client is not None else 0

    @property
    def isolator_runner(self) -> IsolatorRunner:
        """The isolators, which a new agent can create only once it has its ID."""
        return self._containers.isolator_runner

    @isolator_runner.setter
    def isolator_runner(self, runner: IsolatorRunner) -> None:
        self._containers.isolator_runner = runner

    # --- Commands --------------------------------------------------------------------------------

    def launch(self, spec: ContainerSpec) -> None:
        """Begin launching a container. Call `flush` afterwards."""
        self._launches.launch(spec)

    def kill(self, container_id: str, number: Signal) -> None:
        """Signal all of a container's processes. Call `flush` afterwards."""
        self._containers.kill(container_id, number)

    def forget(self, container_id: str) -> None:
        """Let the warden drop an exit status that is now checkpointed. Call `flush` afterwards."""
        self._containers.forget(container_id)

    def flush(self) -> None:
        """Send the queued requests to the warden in one frame."""
        self._warden.flush()

    def stop(self, container_id: str, name: str) -> None:
        """Stop a container gracefully, sending signal `name` to its program before any children."""
        if (container := self._containers.tracked.get(container_id)) is not None:
            container.stop_signal = name
            self.kill(container_id, Signal.TERM)

    def notify(self, container_id: str, name: str, *, is_notice: bool = False) -> None:
        """Send a signal to the program of a running container."""
        if container_id in self.supervisors and not is_notice:
            self.supervisors.send(container_id, NOTIFY, SIGNALS[name])
        elif target := (self.signal_targets(container_id) or {}).get(MAIN):
            self.signals.notify(target, SIGNALS[name], is_notice=is_notice)

    def signal_targets(self, container_id: str) -> dict[str, Target] | None:
        """Return a `Target` for signaling the main program and each sidecar, by name."""
        if container_id in self.supervisors:
            return outcomes.targets_in(self.supervisors.report(container_id))
        container = self._containers.tracked.get(container_id)
        return {MAIN: self._containers.target(container)} if container and container.pid else {}

    def update(self, container_id: str, resources: Resources) -> None:
        if container_id in self._containers.tracked:
            self.isolator_runner.update(container_id, resources)

    async def run_probe(
        self, name: str, command: pb.CommandInfo, template: StartRequest | None
    ) -> Outcome:
        """Run a command for the agent itself. Cancelling the call kills the command's processes."""
        done: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self.probes.probe(_AGENT, name, 0, command, 0.0, template, on_outcome=done.set_result)
        self._warden.flush()
        try:
            return await asyncio.shield(done)
        finally:
            self.probes.stop_probe(_AGENT, name)
            self._warden.flush()

    def replace_warden(self) -> None:
        """Kill the warden (the tasks' supervisor process) when it hangs. The tasks keep running."""
        if self._warden.client is not None:
            self._warden.client.kill()

    async def close(self) -> None:
        """Kill all containers and stop the warden."""
        await self._cancel_launches()
        self._containers.orphans.kill_all()
        if self._warden.client is not None:
            await self._warden.client.close()
        await self._containers.orphans.wait_empty()
        self._containers.output.close()
        self.supervisors.close(keep=False)
        for container_id in self._containers.tracked:
            self.isolator_runner.cleanup(container_id)
        await self.isolator_runner.close()
        if self.images is not None:
            await self.images.close(keep=False)

    async def detach(self) -> None:
        """Disconnect, leaving containers running for the next agent run to recover."""
        await self._cancel_launches()
        if self._warden.client is not None:
            await self._warden.client.detach()
        self._containers.orphans.detach()
        self._containers.output.close()
        self.supervisors.close(keep=True)
        await self.isolator_runner.close()
        if self.images is not None:
            await self.images.close(keep=True)

    async def _cancel_launches(self) -> None:
        await self._fetcher.close()
        if self.images is not None:
            await self.images.cancel_launches()
        self._warden.cancel_restart()

    # --- Warden events ---------------------------------------------------------------------------

    def on_warden_messages(self, messages: list[list[Any]]) -> None:
        self._containers.on_warden_messages(messages)

    def warden_lost(self) -> None:
        recovery.adopt_all(self._containers)
