"""The pool of a `ClusterExecutor`'s workers, and the timeouts for calls that have no worker."""

from __future__ import annotations

import itertools
import math
from dataclasses import replace
from typing import Final

from mesos_py.futures.core.dispatcher import Loss
from mesos_py.model.task_states import is_preempted
from mesos_py.pools.core.executor_pool import MAX_FAILED_STARTS, ExecutorPool, ExecutorSize
from mesos_py.pools.core.pool import PoolRules
from mesos_py.resources import Resources, ranges
from mesos_py.resources.usable import take_any, usable
from mesos_py.scheduler.needs import Need
from mesos_py.scheduler.outcomes import is_fault, is_maintenance
from mesos_py.v1.types_pb2 import TASK_FINISHED, TaskStatus

MAX_WORKERS: Final = 2000
WARN_AFTER_S: Final = 10.0
_WARN_EVERY_S: Final = 60.0
# The normal and the long failover timeout: how long the master keeps the workers of a disconnected
# client. If the client was killed, its framework delays agent drains until the timeout expires. The
# long timeout is therefore used only to protect a call that has run for over LONG_CALL_S.
FAILOVER_S: Final = 600.0
_LONG_FAILOVER_S: Final = 86400.0
LONG_CALL_S: Final = 300.0
# After a suspended client resumes, it may take this long to learn that its framework was removed.
_RECONNECT_S: Final = 120.0
# Calls count as blocked after waiting this long for a worker. If the cluster had free resources, a
# worker would have been launched by then.
_BLOCKED_AFTER_S: Final = 0.5
_RULES: Final = PoolRules(
    # Allow extra members, so that replacements can start while lost workers still count towards the
    # pool size.
    max_size=10 * MAX_WORKERS,
    # The start timeout is long, because it covers pulling the image and running the initializer.
    start_s=3600.0,
    backoff_first_s=0.25,
    backoff_cap_s=30.0,
    # If a ready worker dies, do not count a failed start. The user's function is a more likely
    # cause than the agent.
    settled_s=0.0,
)


def failover_timeout_s(oldest_call_s: float) -> float:
    """Return the failover timeout for a framework whose oldest running call has this age."""
    return _LONG_FAILOVER_S if oldest_call_s > LONG_CALL_S else FAILOVER_S


def loss_of(status: TaskStatus) -> Loss:
    """Classify the status update that ended a worker."""
    if is_preempted(status) or is_maintenance(status):
        return Loss.PREEMPTED
    # TASK_FINISHED counts as unreachable, because a worker exits normally when it loses its
    # connection.
    return Loss.CRASHED if is_fault(status) and status.state != TASK_FINISHED else Loss.UNREACHABLE


class CallPool(ExecutorPool):
    """The worker tasks of one size. `seed` varies the choice of ports."""

    PLURAL = "workers"

    def __init__(
        self, shape: ExecutorSize, agent_timeout_s: float, seed: int, *, preemptible: bool = True
    ) -> None:
        super().__init__("futures-worker", shape, _RULES)
        self._connected = False
        self._agent_timeout_s = agent_timeout_s
        self._seed = seed
        self._preemptible = preemptible
        self._starved_since_s: float | None = None
        self._warn_at_s = 0.0
        self._obstacle_since_s = math.inf
        self._overdue = False
        self._lacked_port = False
        self._contact_wall_s, self._absent_wall_s = math.inf, -math.inf

    def subscribed(self) -> None:
        self._connected = True

    def disconnected(self) -> None:
        self._connected = False
        super().disconnected()

    def note_presence(self, wall_s: float) -> None:
        """Record that the client is running, and detect a long gap in contact with the master.

        This uses wall-clock time, because the monotonic clock stops while the machine sleeps.
        """
        if wall_s >= self._contact_wall_s + FAILOVER_S:
            self._absent_wall_s = wall_s
        if self._connected:
            self._contact_wall_s = wall_s

    def may_have_expired(self, wall_s: float) -> bool:
        """Return whether the client was recently out of contact for a whole failover timeout."""
        self.note_presence(wall_s)
        return wall_s < self._absent_wall_s + _RECONNECT_S

    def observe(self, starved: bool, now_s: float) -> None:
        """Update the wait timers. `starved` is true if calls are queued and no worker exists."""
        if not starved or self._starved_since_s is None:
            self._starved_since_s = now_s if starved else None
            self._warn_at_s, self._obstacle_since_s = now_s + WARN_AFTER_S, math.inf
            self._overdue = False
            return
        self._overdue = now_s >= self._starved_since_s + _BLOCKED_AFTER_S
        # Count `agent_timeout` from when this client first sees that no worker can run. Counting
        # from the start of the wait would include time in which the client was suspended.
        self._obstacle_since_s = min(self._obstacle_since_s, now_s) if self.obstacle() else math.inf

    @property
    def blocked(self) -> bool:
        """Whether calls have no worker because the cluster's resources are in use."""
        return self._overdue and not self._pool and not self.obstacle()

    @property
    def wants_suitable(self) -> bool:
        return self._overdue or super().wants_suitable

    def obstacle(self) -> str:
        """Return why even an idle cluster would not run a worker, or "" if it might."""
        if not self._connected:
            return "no master is reachable"
        if self._suitable is not None and not self._suitable:
            # After a failover, such an agent may exist and only have yet to register again.
            size = self.shape.resources
            return f"no agent large enough for a worker with {size} is connected and in service"
        return self._last_failure if self._failed_starts >= MAX_FAILED_STARTS else ""

    def needs(self, now_s: float) -> list[Need]:
        return [replace(each, preemptible=self._preemptible) for each in super().needs(now_s)]

    def waiting(self, now_s: float) -> str:
        if self._lacked_port and not self._pool:
            return "each worker needs a port, and the offers have none"
        return super().waiting(now_s)

    def take_warning(self, now_s: float) -> bool:
        """Return whether a warning is due, and schedule the next one if so."""
        if self._starved_since_s is None or now_s < self._warn_at_s:
            return False
        self._warn_at_s = now_s + _WARN_EVERY_S
        return True

    def timed_out(self, now_s: float) -> bool:
        """Return whether calls have waited over `agent_timeout` while no worker could run."""
        return self._overdue and now_s > self._obstacle_since_s + self._agent_timeout_s

    def _take(self, available: Resources) -> Resources | None:
        if super()._take(available) is None:
            return None
        ports = usable(available).ranges.get("ports")
        self._lacked_port = not ports
        if not ports:
            return None
        # Use a different port for each launch, so that a port that another program occupies causes
        # only one failure.
        index = (self._seed + self._last) % ranges.count(ports)
        port = next(itertools.islice(ranges.numbers(ports), index, None))
        return take_any(available, self.shape.resources + Resources.of(ports=[(port, port)]))
