"""The scheduling loop of `flow serve` and `flow run`, which connects an engine to the master."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, Final, Protocol

from frameworks.flow.core.demand import Pace
from frameworks.flow.service.engine import Engine
from mesos_py.model.task_states import TERMINAL
from mesos_py.scheduler import SchedulerClient
from mesos_py.telemetry import logs
from mesos_py.v1.scheduler_pb2 import Event

log = logs.get("flow")

# Costs and backoffs change with time, so rounds also run without events.
TICK_S: Final = 1.0


class Caller(Protocol):
    """A function that runs a method of the engine on another thread."""

    def __call__[T](self, function: Callable[..., T], /, *args: Any) -> Awaitable[T]: ...


class SchedulingLoop:
    """Applies the master's events to an engine, runs rounds and sends their decisions.

    Attributes:
        subscribed: Whether the master has ever accepted the subscription.
    """

    def __init__(
        self,
        engine: Engine,
        call: Caller,
        before_round: Callable[[Sequence[Event]], None] | None = None,
    ) -> None:
        """Create the loop.

        `before_round` receives the events that the engine has just applied. The loop makes no call
        to the engine until that function returns.
        """
        self._engine, self._call, self._before_round = engine, call, before_round
        self._events: list[Event] = []
        self._wake = asyncio.Event()
        self._pace = Pace()
        self.subscribed = False

    def wake(self) -> None:
        """Start the next round without waiting for an event."""
        self._wake.set()

    async def run(self, client: SchedulerClient, until: Coroutine[Any, Any, object]) -> None:
        """Schedule until `until` returns. Raises the client's and the engine's errors.

        The client must watch the cell, and must not acknowledge updates implicitly.
        """
        work = self._receive(client), self._run_rounds(client), until
        tasks = [asyncio.create_task(each) for each in work]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        # In this order, the master's own error comes before those that it causes.
        for task in tasks:
            if task in done:
                task.result()

    async def _receive(self, client: SchedulerClient) -> None:
        async for event in client:
            if event.type == Event.OFFERS:
                client.decline_offers(event.offers.offers)
            elif event.type == Event.REFUSED:
                log.warning("the master refused a call", error=event.refused.message)
            elif event.type == Event.SUBSCRIBED:
                self.subscribed = True
            self._events.append(event)
            self._wake.set()

    async def _run_rounds(self, client: SchedulerClient) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(TICK_S):
                    await self._wake.wait()
            self._wake.clear()
            events, self._events = self._events, []
            kills = await self._call(self._engine.apply, events)
            statuses = [each.update.status for each in events if each.type == Event.UPDATE]
            client.acknowledge(statuses)
            _kill(client, kills)
            if any(each.type == Event.SUBSCRIBED for each in events):
                client.reconcile_tasks(await self._call(self._engine.launched), until_answered=True)
            if self._before_round is not None:
                self._before_round(events)
            if (view := client.cell()) is not None:
                transactions, kills = await self._call(self._engine.schedule, view)
                _kill(client, kills)
                for transaction in transactions:
                    client.commit(transaction)
            ended = sum(each.state in TERMINAL for each in statuses)
            if client.connected and self._pace.take_turn(time.monotonic(), ended):
                client.request_resources(await self._call(self._engine.needs))


def _kill(client: SchedulerClient, tasks: list[tuple[str, str]]) -> None:
    for task_id, agent_id in tasks:
        client.kill_task(task_id, agent_id or None)
