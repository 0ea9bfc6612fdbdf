"""The agent's link to its current warden, which replaces a warden that has died."""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any

from agent.containers.warden.client import Attached, Listener, WardenClient
from agent.containers.warden.server import OnAgentLoss
from mesos_py.telemetry import logs

log = logs.get("agent.containers")

# Throttle restarts of a warden that keeps crashing.
RESTART_PAUSE_S = 1.0
QUICK_RESTARTS = 3
RESTARTS_WINDOW_S = 60.0


class WardenLink:
    """Sends requests to the warden, and queues them while there is no warden.

    Attributes:
        client: The connection to the current warden, if there is one.
        is_inherited: Whether the warden was started by an earlier run of this agent.
    """

    def __init__(
        self,
        work_dir: str,
        listener: Listener,
        on_agent_loss: OnAgentLoss,
        recovery_timeout_s: float,
    ) -> None:
        self._work_dir = work_dir
        self._listener = listener
        self._on_agent_loss = on_agent_loss
        self._recovery_timeout_s = recovery_timeout_s
        self.client: WardenClient | None = None
        self.is_inherited = False
        self._queued: list[list[Any]] = []
        self._losses_s: deque[float] = deque(maxlen=QUICK_RESTARTS)
        self._restart: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start a new warden. Raises OSError."""
        client = WardenClient(self._listener)
        await client.start(self._work_dir, self._on_agent_loss, self._recovery_timeout_s)
        self._use(client)

    async def take_over(self, attached: Attached) -> None:
        """Continue with the warden of an earlier run of this agent."""
        client = WardenClient(self._listener)
        await client.take_over(attached)
        client.send(["on_agent_loss", self._on_agent_loss.value, self._recovery_timeout_s])
        self.is_inherited = True
        self._use(client)

    def _use(self, client: WardenClient) -> None:
        self.client = client
        for message in self._queued:
            client.send(message)
        self._queued.clear()
        client.flush()

    def send(self, message: list[Any]) -> None:
        if self.client is not None:
            self.client.send(message)
        else:
            self._queued.append(message)

    def forget(self, container_id: str) -> None:
        if self.client is not None:
            self.client.forget(container_id)
        else:
            self._queued.append(["forget", container_id])

    def flush(self) -> None:
        """Send the queued requests to the warden in one frame."""
        if self.client is not None:
            self.client.flush()

    def begin_restart(self) -> None:
        """Start the successor of a lost warden in the background."""
        self.is_inherited = False
        self._restart = asyncio.get_running_loop().create_task(self._restart_warden())

    def cancel_restart(self) -> None:
        if self._restart is not None:
            self._restart.cancel()

    async def _restart_warden(self) -> None:
        now_s = asyncio.get_running_loop().time()
        often = len(self._losses_s) == QUICK_RESTARTS
        if often and now_s - self._losses_s[0] < RESTARTS_WINDOW_S:
            await asyncio.sleep(RESTART_PAUSE_S)
        self._losses_s.append(now_s)
        while self.client is None:
            try:
                await self.start()
            except OSError as error:
                log.error("warden cannot be started", error=error)
                await asyncio.sleep(RESTART_PAUSE_S)
