"""One leader term, with the core and services that exist only while it lasts.

Every term starts from the registry alone, so stale state from an earlier term cannot conflict with
what agents and schedulers report.
"""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from master.allocation_flags import allocator_options, require_consistent
from master.api.operator.agent_client import AgentChannels, UsageRelay
from master.api.operator.log_proxy import LogRelay
from master.api.operator.master_info import TermInfo
from master.api.operator.service import OperatorService
from master.api.runtime.fair_queue import FairQueue
from master.api.runtime.leader_lease import LeaderLease
from master.api.runtime.links import Links
from master.api.runtime.shell import Shell
from master.api.runtime.throttle import Throttle
from master.api.stream_handler import Streams
from master.core.agents import identity
from master.core.master import Master
from master.core.roles import plans
from master.flags import MasterFlags, options_of, parse_weights
from master.history.reader import HistoryReader
from master.history.service import TaskHistory
from master.jobs.child import Child
from master.jobs.host import JobHost
from master.plans import parser
from master.position_file import PositionFile
from master.rate_limits import RateLimits
from master.registry.base import Claimed
from mesos_py.allocation import Allocator
from mesos_py.base import plugins
from mesos_py.base.clock import SystemClock
from mesos_py.base.ids import MasterIds
from mesos_py.config import mesos_compat
from mesos_py.errors import MesosPyError
from mesos_py.policy import RolePolicy
from mesos_py.security.guard import Guard
from mesos_py.security.reloading import Reloadable
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("master.identity")

ALLOCATORS: Final = {
    "drf": "master.allocator.drf:DrfAllocator",
    "lottery": "master.allocator.lottery:LotteryAllocator",
    "plan": "master.allocator.plan.allocator:PlanAllocator",
    "priority": "master.allocator.priority:PriorityAllocator",
}
MAX_PEER_ITEMS: Final = 200_000
# Time allowed for streams to flush their queues at a graceful shutdown.
DRAIN_S: Final = 1.0


def make_allocator(flags: MasterFlags, weights: Mapping[str, float]) -> Allocator:
    """Create the allocator selected by the flags. Raises InvalidValue naming the flag."""
    factory = plugins.resolve("mesos_py.allocators", ALLOCATORS, flags.allocator, "allocator")
    require_consistent(flags, flags.allocator, flags.offer_timeout_s)
    policies = {role: RolePolicy(weight=weight) for role, weight in weights.items()}
    allocator: Allocator = factory(allocator_options(flags, policies))
    return allocator


@dataclass(frozen=True, slots=True)
class TermContext:
    """The inputs of a leader term: the master's identity, registry claim and lease."""

    info: pb.MasterInfo
    claimed: Claimed
    lease: LeaderLease


class Term:
    """The core, links and services of one leader term. Create it on the event loop."""

    def __init__(
        self,
        flags: MasterFlags,
        context: TermContext,
        channels: AgentChannels,
        started_wall_s: float,
        *,
        durable: bool,
        fair_queue: FairQueue | None = None,
        guard: Guard | None = None,
        rate_limits: Reloadable[RateLimits] | None = None,
        history: TaskHistory | None = None,
        notifications: str = "",
        announce_masters: Callable[[pb.MasterInfo, str], None] | None = None,
        spawn_jobs: Callable[[], Child] = Child,
    ) -> None:
        clock = SystemClock()
        now = clock.now()
        self.info = context.info
        self._announce_masters = announce_masters
        self.epoch = context.claimed.epoch
        self.lease = context.lease
        self.links = Links(max_items=MAX_PEER_ITEMS, max_bytes=flags.max_peer_queue_bytes)
        weights = parse_weights(flags.weights)
        core = Master(
            options_of(flags, durable=durable),
            context.info,
            MasterIds(context.info.id, lambda: uuid.uuid4().bytes),
            self.links,
            make_allocator(flags, weights),
            self.epoch,
        )
        self.shell = Shell(core, clock, context.lease, fair_queue)
        self.shell.batch_events(self.links, flags.max_batch_interval_s)
        for role, weight in weights.items():
            core.set_weight(role, weight, now)
        core.recover(context.claimed.records, now)
        plans.restore(core.cluster, parser.load, now)
        throttle = None
        if rate_limits is not None:
            throttle = Throttle(self.shell, self.links, lambda: rate_limits.value)
        guard = guard or Guard()
        self.streams = Streams(self.shell, self.links, self.epoch, guard, throttle)
        self._recorder = history.record(core.cluster, clock) if history is not None else None
        reader = HistoryReader(self._recorder)
        self.jobs = JobHost(
            flags, self.streams.schedulers, guard, spawn_jobs, notifications, history=reader
        )
        self.operator = OperatorService(
            self.shell,
            LogRelay(channels),
            UsageRelay(channels),
            mesos_compat.as_texts(flags),
            TermInfo(started_wall_s, now.wall_s, self.epoch),
            reader,
        )
        self.operator.queue.list_jobs = self.jobs.queue
        self.operator.sandboxes.on_removed = self.jobs.forget_results
        self.operator.change_checks.jobs = self.jobs
        self.position_file = PositionFile(flags.work_dir)
        self._logged_warning = ""
        self.shell.rearm()

    def check_registry(self) -> None:
        """Detect lost registry data, by comparing the registry with its last recorded progress.

        That progress is stored locally in `position_file`. Call this once, before serving requests.
        """
        c = self.shell.core.cluster
        if c.options.durable:
            c.identity.on_change = self._on_identity_change
            identity.start(c, self.position_file.read(), self.shell.now())
            self.shell.rearm()
        # The list of masters names the cluster's ID, which is known only now.
        if self._announce_masters is not None:
            self._announce_masters(self.info, c.identity.record.id)

    @property
    def registry_suspect(self) -> bool:
        """Whether the registry is unexpectedly empty, outdated or from another cluster.

        The registry stays suspect until an operator restores or accepts it.
        """
        return self.shell.core.cluster.identity.is_suspect

    def _on_identity_change(self) -> None:
        state = self.shell.core.cluster.identity
        if state.position is not None:
            self.position_file.save(state.position)
        if state.warning != self._logged_warning:
            self._logged_warning = state.warning
            if state.is_suspect:
                log.error("suspect registry", why=state.warning)
            else:
                log.warning("the registry is no longer suspect", cluster=state.record.id)
        self.jobs.identity_changed()

    def stored(self, number: int) -> None:
        """Notify the core that registry writes up to `number` are durable."""
        # Repeat after a failing callback, so that the rest of the batch still runs.
        while not self.shell.guarded("stored", self.shell.core.stored, number, self.shell.now()):
            pass
        self.shell.rearm()

    def acls_changed(self) -> None:
        """Apply new ACLs to the subscribed frameworks and registered agents."""
        self.shell.guarded("acls", self.shell.core.acls_changed, self.shell.now())
        self.jobs.acls_changed()
        self.shell.rearm()

    def raise_epoch(self, epoch: int) -> None:
        """Continue the term under a higher epoch."""
        self.epoch = epoch
        self.shell.core.raise_epoch(epoch)
        self.streams.set_epoch(epoch)
        master = self.operator.master
        master.term_info = master.term_info._replace(epoch=epoch)

    async def drain(self, error: MesosPyError) -> None:
        """Close all streams with `error`, allowing up to DRAIN_S to flush their queues."""
        self.jobs.end()
        self.links.end(error, drain=True)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_S):
                await self.links.wait_closed()

    def end(self, error: MesosPyError) -> None:
        """Stop the core and close all streams immediately. Idempotent."""
        self.lease.end()
        self.shell.stop()
        if self.streams.throttle is not None:
            self.streams.throttle.stop()
        self.jobs.end()
        self.operator.end()
        if self._recorder is not None:
            self._recorder.stop()
        self.links.end(error, drain=False)
