"""Sizing and lifecycle of the workers of a third-party engine, such as Spark or Dask.

Such workers register with their engine, so the caller reports which ones the engine lists. Killing
a worker's task retires it: the task hands over its work on SIGTERM.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from mesos_py import TASK_FINISHED, TASK_KILLING, AskedBack, Backoff, TaskStatus
from mesos_py.pools.core.executor_pool import ExecutorPool, ExecutorSize, PoolCommands
from mesos_py.pools.core.pool import Phase, PoolRules

MAX_WORKERS: Final = 2000
# Long enough for an engine to restart a worker's process within its task.
ABSENT_S: Final = 15.0
START_S: Final = 120.0
# An engine, such as Dask, still counts as busy for this long after its last task, so that short
# gaps do not lower its demand.
LINGER_S: Final = 10.0
# The backoff before a revoked idle worker is replaced. An immediate replacement would be revoked
# again.
REGROW_FIRST_S: Final = 15.0
REGROW_CAP_S: Final = 300.0


@dataclass(frozen=True, slots=True)
class WorkerView:
    """A worker's task ID, host, and state: starting, idle, busy or retiring."""

    name: str
    host: str
    state: str


class WorkerPool(ExecutorPool):
    """The workers of one engine. `name` is the prefix of their task IDs."""

    PLURAL = "workers"

    def __init__(self, name: str, shape: ExecutorSize) -> None:
        # The headroom lets replacements start while lost or retiring workers still count.
        rules = PoolRules(
            max_size=10 * MAX_WORKERS, start_s=START_S, backoff_first_s=1.0, backoff_cap_s=60.0
        )
        super().__init__(name, shape, rules)
        self._absent_since_s: dict[str, float] = {}
        self._stated_need: int | None = None
        # Whether the target number of workers was raised and has not been reached since.
        self._growing = False
        self._working_until_s = 0.0
        self._regrow = Backoff(REGROW_FIRST_S, REGROW_CAP_S)

    @property
    def target(self) -> int:
        """The number of workers that should be starting or serving."""
        return self._wanted

    def scale(self, count: int, needed: int | None = None) -> None:
        """Set the target number of workers.

        To shrink the pool, `schedule` retires lost workers first, then starting workers, then idle
        workers.

        `needed` is the number of workers to declare as demand to the master. It defaults to the
        target while the pool is growing or the engine has work, and to the number of busy workers
        otherwise.
        """
        count = min(count, MAX_WORKERS)
        self._growing = self._growing or count > self._wanted
        self._wanted, self._stated_need = count, needed

    def working(self, now_s: float) -> None:
        """Record that the engine has running or queued tasks."""
        self._working_until_s = now_s + LINGER_S

    def observe(self, busy: Mapping[str, bool], now_s: float) -> PoolCommands:
        """Record the workers that the engine lists, and replace those that it has lost."""
        for name, is_busy in busy.items():
            self.joined(name, now_s)
            self._pool.set_busy(name, is_busy, now_s)
        self._growing = self._growing and self._pool.count(Phase.SERVING) < self._wanted
        self._absent_since_s = {
            member.task_id: self._absent_since_s.get(member.task_id, now_s)
            for member in self._pool
            if member.phase == Phase.SERVING and member.task_id not in busy
        }
        lost = (name for name, at_s in self._absent_since_s.items() if now_s >= at_s + ABSENT_S)
        return self.retire(lost, now_s)

    def retire(self, names: Iterable[str], now_s: float) -> PoolCommands:
        """Stop these workers. They are replaced unless the target is lowered too."""
        return PoolCommands(kills=[kill for name in names for kill in self.drop(name, now_s).kills])

    def revoked(self, revocation: AskedBack, now_s: float) -> PoolCommands:
        """Retire the victims at once, which leaves them the notice period for the handover."""
        self._growing = False
        if now_s >= self._regrow.until_s:
            self._regrow.failed(now_s)
        return self.retire(revocation.task_ids, now_s)

    def evacuate(self, agent_id: str, now_s: float) -> PoolCommands:
        """Retire all workers on an agent."""
        return self.retire((m.task_id for m in self._pool if m.agent_id == agent_id), now_s)

    def status(self, status: TaskStatus, now_s: float) -> PoolCommands:
        name = status.task_id.value
        member = self._pool.get(name)
        served = member is not None and member.served_s is not None
        # Neither a drain nor a shutdown that the engine ordered is a failure.
        if status.state == TASK_KILLING or (status.state == TASK_FINISHED and served):
            self._pool.ending(name, now_s)
        return super().status(status, now_s)

    def schedule(self, now_s: float) -> PoolCommands:
        # Retire lost workers first. The engine's target does not count them, so keeping them would
        # push out live workers.
        lost = [
            m.task_id
            for m in self._pool
            if m.phase == Phase.SERVING and m.task_id in self._absent_since_s
        ]
        kills = self.retire(lost[: len(self._pool.surplus(self._wanted))], now_s).kills
        kills += self.retire((m.task_id for m in self._pool.surplus(self._wanted)), now_s).kills
        commands = super().schedule(now_s)
        commands.kills += kills
        return commands

    def wake_s(self, now_s: float) -> float | None:
        own = [at_s for at_s in (self._regrow.until_s, self._working_until_s) if at_s > now_s]
        wake_s = super().wake_s(now_s)
        return min(own if wake_s is None else [*own, wake_s], default=None)

    def _needed(self, now_s: float) -> int:
        if self._stated_need is not None:
            return min(self._stated_need, self._wanted)
        if self._growing or now_s < self._working_until_s:
            return self._wanted
        busy = sum(m.served_s is not None and m.idle_since_s is None for m in self._pool)
        return min(busy, self._wanted)

    def _launch_target(self, now_s: float) -> int:
        return self._needed(now_s) if now_s < self._regrow.until_s else self._wanted

    def workers(self) -> tuple[WorkerView, ...]:
        """List the workers in launch order."""
        views = []
        for member in self._pool:
            if member.phase == Phase.SERVING:
                state = "busy" if member.idle_since_s is None else "idle"
            else:
                state = "starting" if member.phase == Phase.STARTING else "retiring"
            views.append(WorkerView(member.task_id, member.hostname, state))
        return tuple(views)
