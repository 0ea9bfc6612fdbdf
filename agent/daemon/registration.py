"""The agent's ID, and its reactions to being admitted or refused by the master."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Mapping
from typing import TYPE_CHECKING

from agent.checkpoint import clones
from agent.containers.launcher import Launcher
from agent.core.state.records import Executor
from agent.daemon.foundation import Foundation
from agent.daemon.shutdown import Shutdown
from agent.isolation import base as isolation
from agent.isolation.disk.isolator import DiskIsolator
from agent.isolation.runner import IsolatorRunner
from agent.sandboxes.evictions import describe
from mesos_py.base.atomic_files import write_atomically
from mesos_py.errors import InvalidValue, MesosPyError, Refused

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher


class Registration:
    """Handles the master's acceptance or refusal of the agent, by implementing `ShellEvents`.

    Isolators and the Docker launcher need the agent ID. A recovering agent has the ID at start-up,
    but a new agent can set them up only when it first registers.

    Attributes:
        agent_id: Empty until the agent has recovered or registered.
        announced: Set once the agent has registered since it started.
        launcher: The launcher of processes, once start-up has created it.
        docker: The launcher of Docker containers, if the agent has one.
        containers: The live containers, once start-up has restored them.
    """

    def __init__(self, base: Foundation, port: int, shutdown: Shutdown) -> None:
        self.agent_id = ""
        self.announced = asyncio.Event()
        self.launcher: Launcher | None = None
        self.docker: DockerLauncher | None = None
        self.containers: Mapping[str, Executor] = {}
        self._base = base
        self._port = port
        self._shutdown = shutdown

    def registered(self, agent_id: str) -> None:
        if self.announced.is_set() or not agent_id:
            return
        port_file = self._base.flags.port_file
        try:
            if not self.agent_id:
                self._adopt(agent_id)
            self.announced.set()
            if port_file is not None:
                write_atomically(port_file, f"{self._port}\n")
        except MesosPyError as error:
            self._shutdown.fail(error)
        except OSError as error:
            reason = error.strerror or str(error)
            self._shutdown.fail(InvalidValue("port-file", str(port_file), reason))

    def must_exit(self, reason: str, requested: bool) -> None:
        if requested:
            self._shutdown.exit_now()
        else:
            self._shutdown.fail(Refused(reason))

    def shut_down_by_master(self, reason: str, machine_down: bool) -> None:
        self._shutdown.shut_down_by_master(reason, machine_down)

    def refused_as_clone(self, reason: str) -> None:
        self._shutdown.fail(clones.mark(self._base.work_dir, self.agent_id, reason))

    def create_isolators(self) -> list[isolation.Isolator]:
        """Create the isolators of `--isolation`. The agent ID must be known."""
        base = self._base
        facts = isolation.AgentFacts(
            self.agent_id, str(base.work_dir), base.resources.plain, dataclasses.asdict(base.flags)
        )
        isolators = [factory(facts) for factory in isolation.resolve(base.flags.isolation)]
        for each in isolators:
            if isinstance(each, DiskIsolator):
                each.volume_bytes = self._volume_bytes
        return isolators

    def _volume_bytes(self, container_id: str) -> int:
        executor = self.containers.get(container_id)
        return 0 if executor is None else describe(executor).volume_bytes

    def remove_port_file(self) -> None:
        """Remove the port file, if this run of the agent wrote it."""
        if (port_file := self._base.flags.port_file) is not None and self.announced.is_set():
            port_file.unlink(missing_ok=True)

    def _adopt(self, agent_id: str) -> None:
        """Store a newly assigned agent ID, and set up the components that need the ID."""
        self.agent_id = agent_id
        isolators = self.create_isolators()
        assert self.launcher is not None
        for each in isolators:
            each.recover(())
        self.launcher.isolator_runner = IsolatorRunner(isolators)
        if self.docker is not None:
            self.docker.recover(agent_id, ())
