"""Dispatch of the core's probe requests to the command, HTTP and TCP implementations."""

from __future__ import annotations

import asyncio
import importlib
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import replace
from typing import Any, Final, Protocol

from agent.checks import tcp
from agent.checks.addresses import Addresses
from agent.checks.dial import ProbeUnavailable, network_of
from agent.core.state.check_state import Outcome
from agent.core.state.effects import StartProbe, StopProbe
from mesos_py.errors import Refused, Unavailable
from mesos_py.model.check_specs import CommandProbe, HttpProbe, TcpProbe
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.checks")

# Margin for a backstop timeout. The core enforces the real one.
_SLACK_S: Final = 5.0


class ProbeEvents(Protocol):
    """Handler for probe results. Its methods are called on the event loop."""

    def probe_ended(self, container_id: str, kind: str, number: int, outcome: Outcome) -> None: ...

    def flush_container_events(self) -> None:
        """Run the effects of the results reported since the last flush."""
        ...


class CommandRunner(Protocol):
    """Interface for running command probes in one containerizer's containers."""

    def probe(
        self, container_id: str, kind: str, number: int, command: pb.CommandInfo, timeout_s: float
    ) -> None:
        """Run a command with the container's user, sandbox, environment and namespaces.

        The result is reported asynchronously to `probe_ended`, unless the probe is stopped.
        """
        ...

    def stop_probe(self, container_id: str, kind: str) -> None:
        """Kill the probe if it is running, and discard its result."""
        ...


class Prober:
    """Starts and stops the agent's probes. Must be used from the event loop."""

    def __init__(
        self,
        containers: Callable[[str], CommandRunner],
        pid_of: Callable[[str], int],
        events: ProbeEvents,
        uid_of: Callable[[StartProbe], Awaitable[int]] | None = None,
    ) -> None:
        """Create the prober from lookups of a container's probe runner and main pid (0 if none).

        With `uid_of`, a network probe connects as the user of its task. A probe from root would
        reach the private loopback servers of other users.
        """
        self._uid_of = uid_of
        self._containers = containers
        self._pid_of = pid_of
        self._events = events
        self._addresses = Addresses()
        self._tasks: dict[tuple[str, str], asyncio.Task[None]] = {}

    def start(self, probe: StartProbe) -> None:
        if isinstance(probe.probe, CommandProbe):
            command = probe.probe.command
            self._containers(probe.container_id).probe(
                probe.container_id, probe.kind, probe.number, command, probe.timeout_s
            )
            return
        key = (probe.container_id, probe.kind)
        task = self._tasks[key] = asyncio.create_task(self._run(probe))
        task.add_done_callback(lambda done: self._forget(key, done))

    def stop(self, probe: StopProbe) -> None:
        task = self._tasks.pop((probe.container_id, probe.kind), None)
        if task is not None:
            task.cancel()
        else:
            self._containers(probe.container_id).stop_probe(probe.container_id, probe.kind)

    async def close(self) -> None:
        """Cancel running probes without reporting their results."""
        await cancel_and_wait(self._tasks.values())

    def _forget(self, key: tuple[str, str], done: asyncio.Task[None]) -> None:
        if self._tasks.get(key) is done:
            del self._tasks[key]

    async def _run(self, probe: StartProbe) -> None:
        limit_s = probe.timeout_s + _SLACK_S if probe.timeout_s else None
        try:
            async with asyncio.timeout(limit_s):
                outcome = await self._probe_network(probe)
        except TimeoutError:
            outcome = Outcome(False, None, f"timed out after {probe.timeout_s:g} s")
        except (ProbeUnavailable, Unavailable, Refused) as error:
            outcome = Outcome(None, None, str(error))
        except Exception as error:
            # An agent bug must not count as a failed check.
            log.exception("probe failed", container=probe.container_id, kind=probe.kind)
            outcome = Outcome(None, None, f"{type(error).__name__}: {error}")
        self._events.probe_ended(probe.container_id, probe.kind, probe.number, outcome)
        self._events.flush_container_events()

    async def _probe_network(self, probe: StartProbe) -> Outcome:
        namespaces = network_of(self._pid_of(probe.container_id))
        target = probe.probe
        assert not isinstance(target, CommandProbe)
        uid = await self._uid_of(probe) if self._uid_of and not namespaces else 0
        first = await _probe_address(target, namespaces, uid)
        if not (first.refused and target.agent_host):
            return first
        others = await self._addresses.find(target.agent_host, namespaces)
        for address in others:
            outcome = await _probe_address(replace(target, address=address), namespaces, uid)
            if not outcome.refused:
                return outcome
        return (
            replace(first, text=f"{first.text}, also at {', '.join(others)}") if others else first
        )


async def _probe_address(
    probe: HttpProbe | TcpProbe, namespaces: Sequence[str], uid: int
) -> Outcome:
    if isinstance(probe, TcpProbe):
        return await tcp.run_probe(probe, namespaces, uid)
    # Imported lazily: it is slow to load and few tasks need it.
    http = await asyncio.to_thread(importlib.import_module, "agent.checks.http")
    outcome: Outcome = await http.run_probe(probe, namespaces, uid)
    return outcome


async def cancel_and_wait(tasks: Collection[asyncio.Task[Any]]) -> None:
    """Cancel tasks, and wait until they are done."""
    waiting = list(tasks)
    for task in waiting:
        task.cancel()
    if waiting:
        await asyncio.wait(waiting)
