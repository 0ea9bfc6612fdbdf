"""The interface between the master's core and its shell.

Each method takes one input and its timestamp; output goes to the outbox. The core never reads a
clock, blocks or performs I/O. The shell calls `tick` at or after `next_deadline_s()`, which any
input may move earlier.

Allocation is event-driven. The first change opens a window (`allocation_window_s`), and one cycle
then handles all changes. If a cycle takes t seconds, the next starts no sooner than t /
`allocation_load`, which bounds the share of time spent on allocation.

While the shell has an input backlog, cycles are postponed and make few offers, because the
responses would lengthen it. Offer expiry is postponed too, since the response may be in the
backlog.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Final

from master.allocator.engine import Engine
from master.core import scheduler_calls, security_policy, service_addresses
from master.core.agents import (
    decommission,
    devices,
    health,
    identity,
    liveness,
    network_usage,
    recovery,
    registration,
)
from master.core.calendar import reservations
from master.core.frameworks import (
    executor_messages,
    framework_lifecycle,
    rights,
    standbys,
    status_updates,
)
from master.core.offers import (
    inverse_offers,
    loans,
    offer_lifecycle,
    operation_status,
    resource_operations,
    revocation,
)
from master.core.roles import (
    guarantees,
    holder_warnings,
    needs,
    past_usage,
    places,
    plans,
    policies,
)
from master.core.state.cluster import LIVENESS_TIMERS, STALL_S, Cluster, Options
from master.core.state.outbox import Outbox
from master.core.state.records import Agent, Framework, Task
from master.core.tasks import account_work, kills, leftovers
from master.core.transactions import earmarks, watch
from mesos_py.allocation import Allocator
from mesos_py.base.clock import Now
from mesos_py.base.ids import IdSource, check_role
from mesos_py.errors import NotFound
from mesos_py.policy import RolePolicy, check_weight
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

# Looking up an enum value on a message class is slow.
_REGISTER: Final = agent_pb2.Call.REGISTER
_UPDATE: Final = agent_pb2.Call.UPDATE
_PONG: Final = agent_pb2.Call.PONG
# Delay before retrying a failed allocation cycle.
_RETRY_S: Final = 1.0
# Maximum postponement of a cycle during a backlog.
POSTPONE_S: Final = 0.25
# For this long after a backlog, responses may still be in socket buffers or behind flow control.
STRAINED_S: Final = 2.0
# A strained master keeps about this many offers outstanding. Each cycle may still visit a few
# agents, so that the frameworks with the lowest shares do not wait.
MANY_OFFERS: Final = 800
MIN_AGENTS: Final = 20
# Plug-in allocators cannot limit a cycle, so with MANY_OFFERS their cycles wait this long instead.
MAX_POSTPONE_S: Final = 2.0


class Master:
    """The master's state machine, driven by peer calls, operator requests and timer ticks."""

    def __init__(
        self,
        options: Options,
        info: pb.MasterInfo,
        ids: IdSource,
        outbox: Outbox,
        allocator: Allocator,
        epoch: int = 0,
    ) -> None:
        self.cluster = Cluster(options, info, ids, outbox, allocator, epoch)
        self._failures_seen: dict[str, int] = {}

    def recover(self, records: Mapping[str, bytes], now: Now) -> None:
        """Restore state from the registry's records.

        Call once, when the master is ready to serve and before any other input.
        """
        recovery.recover(self.cluster, records, now)

    def raise_epoch(self, epoch: int) -> None:
        """Continue the current term under a higher epoch."""
        self.cluster.epoch = epoch

    # --- Streams ---------------------------------------------------------------------------------

    def link_opened(self, link: int, caller: Caller) -> None:
        """Introduce the peer of a new stream, before its first call."""
        self.cluster.callers[link] = caller

    def link_interrupted(self, link: int) -> None:
        """Record that a stream is about to close through this master's fault, not the peer's."""
        if (framework_id := self.cluster.framework_of_link.get(link)) is not None:
            self.cluster.frameworks[framework_id].interrupted = True

    def connections_waiting(self, now: Now) -> None:
        """Extend the timeouts of missing peers, which may be waiting in the connection backlog."""
        self.cluster.recovery.arrival_s = now.monotonic_s

    def framework_call(self, link: int, call: sched.Call, now: Now) -> None:
        """Handle a call from a scheduler's stream."""
        scheduler_calls.on_call(self.cluster, link, call, now)

    def change_framework(
        self, framework_id: str, call: sched.Call.UpdateFramework, now: Now
    ) -> None:
        """Apply UPDATE_FRAMEWORK for a caller that needs the result synchronously.

        Raises MesosPyError, without changing state, if the update is invalid.
        """
        framework = self.cluster.frameworks[framework_id]
        self.cluster.counters["calls"] += 1
        framework_lifecycle.change_framework(self.cluster, framework, call, now)

    def framework_disconnected(self, link: int, now: Now) -> None:
        self.cluster.callers.pop(link, None)
        framework_lifecycle.disconnected(self.cluster, link, now)

    def agent_call(self, link: int, call: agent_pb2.Call, now: Now) -> None:
        """Handle a call from an agent's stream."""
        c = self.cluster
        kind = call.type
        if kind == _REGISTER:
            registration.register(c, link, call.register, now)
            return
        agent_id = c.agent_of_link.get(link)
        agent = c.agents.get(agent_id) if agent_id is not None else None
        if agent is None:
            c.drop("agent-call-before-register", link=link, call=call.type)
            c.outbox.close(link, "the agent is not registered on this stream")
            return
        if kind == _UPDATE:
            status_updates.on_update(c, agent, call.update, now)
        elif kind == _PONG:
            liveness.pong(c, agent, now)
            liveness.record_reply(agent, call.pong)
        else:
            self._other_agent_call(agent, call, now)

    def _other_agent_call(self, agent: Agent, call: agent_pb2.Call, now: Now) -> None:
        c = self.cluster
        match call.type:
            case agent_pb2.Call.EXECUTOR_MESSAGE:
                executor_messages.from_executor(c, agent, call.executor_message)
            case agent_pb2.Call.EXECUTOR_EXITED:
                liveness.executor_exited(c, agent, call.executor_exited, now)
            case agent_pb2.Call.UPDATE_OPERATION:
                if not operation_status.on_update(c, agent, call.update_operation, now):
                    liveness.force_reregistration(
                        c, agent, "the agent's resources differ from the master's record", now
                    )
            case agent_pb2.Call.UPDATE_HEALTH:
                health.on_update(c, agent, call.update_health.problems, now)
            case agent_pb2.Call.UPDATE_DEVICES:
                devices.on_update(c, agent, call.update_devices, now)
            case agent_pb2.Call.UPDATE_NETWORK:
                network_usage.on_update(c, agent, call.update_network)
            case agent_pb2.Call.UPDATE_SECURITY_POLICY:
                security_policy.on_status(agent, call.update_security_policy)
            case agent_pb2.Call.UNREGISTER:
                liveness.unregister(c, agent, call.unregister.message or "it unregistered", now)
            case _:
                c.drop("agent-call-unknown", agent=agent.agent_id, call=call.type)

    def agent_disconnected(self, link: int, now: Now) -> None:
        self.cluster.callers.pop(link, None)
        if link in self.cluster.admission_of_link:
            registration.cancel_admission(self.cluster, link, now)
        else:
            liveness.disconnected(self.cluster, link, now)

    def acls_changed(self, now: Now) -> None:
        """Withdraw the roles and agent registrations that the ACLs no longer allow."""
        c = self.cluster
        self.recheck_roles(now)
        registration.disconnect_unauthorized(c, now)

    def recheck_roles(self, now: Now) -> None:
        """Withdraw or restore the frameworks' roles after a change of the ACLs or the plan."""
        for framework in self.cluster.frameworks.values():
            rights.recheck_roles(self.cluster, framework, now)
        watch.reauthorize(self.cluster, now)

    def stored(self, number: int, now: Now) -> None:
        """Run the callbacks of all registry writes up to `number`, which are now durable."""
        self.cluster.registry.stored(number, now)

    # --- Operators -------------------------------------------------------------------------------

    def update_roles(
        self,
        changes: Iterable[policies.Change],
        now: Now,
        done: Callable[[], None],
        *,
        force: bool = False,
    ) -> None:
        """Change role policies and call `done` once they are durable.

        The changes apply from the next allocation and leave running tasks alone. Raises like
        `policies.update`, without changing state.
        """
        policies.update(self.cluster, changes, force, lambda _: done(), now)

    def set_weight(self, role: str, weight: float, now: Now) -> None:
        """Apply a weight from the flags without persisting it. Raises InvalidValue."""
        check_role("role", role)
        check_weight(role, weight)
        self.cluster.flag_weights[role] = weight
        self.set_policy(role, replace(self.cluster.policy(role), weight=weight), now)

    def set_policy(self, role: str, policy: RolePolicy, now: Now) -> None:
        """Apply a role policy without persisting it. Raises InvalidValue."""
        policy.check(role)
        self.cluster.latest_policies[role] = policy
        policies.take_effect(self.cluster, {role: policy}, now)

    def teardown(self, framework_id: str, now: Now, caller: Caller = UNRESTRICTED) -> None:
        """Remove a framework and kill its tasks. Raises NotFound or Forbidden."""
        framework = self.removable(framework_id, caller)
        framework_lifecycle.remove(self.cluster, framework, "was torn down by an operator", now)

    def removable(self, framework_id: str, caller: Caller) -> Framework:
        """Return a framework that the caller may tear down. Raises NotFound or Forbidden."""
        framework = self.cluster.frameworks.get(framework_id)
        if framework is None:
            ended = framework_id in self.cluster.completed_frameworks
            raise NotFound("framework", framework_id, "has already ended" if ended else "unknown")
        caller.require(Action.TEARDOWN_FRAMEWORKS, framework.info.principal)
        return framework

    def operate(
        self, agent_id: str, operation: pb.Offer.Operation, now: Now, caller: Caller = UNRESTRICTED
    ) -> None:
        """Apply an operator's reservation or volume operation, or raise without changing state."""
        resource_operations.apply_for_operator(self.cluster, agent_id, operation, now, caller)

    def kill_task(self, task: Task, policy: pb.KillPolicy | None, now: Now) -> None:
        """Ask the agent to kill a non-terminal task."""
        loans.recall(self.cluster, task, now)
        kills.send_kill(self.cluster, task, policy)

    # --- Time ------------------------------------------------------------------------------------

    def next_deadline_s(self) -> float | None:
        """Return the monotonic time at which `tick` is next needed, or None."""
        c = self.cluster
        timer, due = c.timers.next_s(), self._allocation_due_s()
        if due is None and not c.recovery.held:
            # A pending cycle already covers the allocator's own wake-up.
            due = c.allocator.next_wake_s()
        if c.transactions.watchers and (update := watch.due_s(c)) is not None:
            due = update if due is None else min(due, update)
        if timer is None or due is None:
            return due if timer is None else timer
        return min(timer, due)

    def _allocation_due_s(self) -> float | None:
        clock = self.cluster.allocation
        if clock.wanted_since_s is None or self.cluster.recovery.held:
            return None
        window = clock.wanted_since_s + self.cluster.options.allocation_window_s
        return max(window, clock.not_before_s)

    def tick(
        self,
        now: Now,
        seconds_of: Callable[[], float] | None = None,
        behind: bool = False,
    ) -> None:
        """Fire due timers and run an allocation cycle if one is due.

        `seconds_of` is a clock for timing the cycle. `behind` signals an input backlog.
        """
        c = self.cluster
        earliest = c.timers.next_s()
        if earliest is not None and now.monotonic_s - earliest > STALL_S:
            self._compensate_stall(now.monotonic_s - earliest, now)
        c.follow_wall_clock(now)
        if c.past_usage is not None:
            # Start usage sampling here too, because simulations never call `recover`.
            past_usage.start(c, now)
        if behind:
            c.allocation.behind_s = now.monotonic_s
        strained = now.monotonic_s - c.allocation.behind_s < STRAINED_S
        for kind, name in c.timers.due(now.monotonic_s):
            if strained and kind == "offer" and offer_lifecycle.postpone(c, name, now):
                continue
            if not self._extend_timer(kind, name, now):
                _TIMERS[kind](c, name, now)
        self._request_if_woken(now)
        due = self._allocation_due_s()
        if due is not None and due <= now.monotonic_s:
            if behind and not self._overdue(now):
                c.allocation.not_before_s = now.monotonic_s + c.options.allocation_window_s
            else:
                if isinstance(c.allocator, Engine):
                    room = max(MIN_AGENTS, MANY_OFFERS - len(c.offers))
                    c.allocator.limit_cycles(room if strained else None)
                self._allocate(now, seconds_of)
                # Open the next window now, because the shell may not tick again before it closes.
                self._request_if_woken(now)
        if c.transactions.watchers:
            watch.send_updates(c, now)

    def _extend_timer(self, kind: str, name: str, now: Now) -> bool:
        """Postpone an expired timer if acting on it is unsafe now. Return whether postponed."""
        c = self.cluster
        if kind in identity.DESTRUCTIVE_TIMERS and c.identity.is_suspect:
            c.timers.set((kind, name), now.monotonic_s + c.options.agent_timeout_s)
            return True
        return kind in LIVENESS_TIMERS and recovery.extend_timeout(
            c, kind, name, self._peer_timeout_s(kind, name) or 0.0, now
        )

    def _request_if_woken(self, now: Now) -> None:
        wake = self.cluster.allocator.next_wake_s()
        if wake is not None and wake <= now.monotonic_s:
            self.cluster.request_allocation(now)

    def _overdue(self, now: Now) -> bool:
        clock = self.cluster.allocation
        if clock.postponed_s is None:
            clock.postponed_s = now.monotonic_s
        c = self.cluster
        unlimited = len(c.offers) > MANY_OFFERS and not isinstance(c.allocator, Engine)
        max_s = MAX_POSTPONE_S if unlimited else POSTPONE_S
        return now.monotonic_s - clock.postponed_s >= max_s

    def _compensate_stall(self, late_s: float, now: Now) -> None:
        """Extend peers' timeouts after this process was stalled.

        Each deadline moves by the length of the stall, and leaves at least that long again (up to
        the full timeout) to respond. A long stall restarts the full timeouts, because peers must
        reconnect first.
        """
        c = self.cluster
        c.drop("late-wake-up", seconds=round(late_s, 1))
        long = late_s >= c.options.agent_ping_s / 2
        for (kind, name), at_s in c.timers.items():
            timeout_s = self._peer_timeout_s(kind, name)
            if timeout_s is not None:
                min_s = timeout_s if long else min(timeout_s, late_s)
                until_s = max(at_s + late_s, now.monotonic_s + min_s)
                c.timers.set((kind, name), until_s)
                if kind == "removal":
                    c.removals.postpone(until_s)
        if long:
            for agent in c.agents.values():
                if agent.connected:
                    liveness.pong(c, agent, now)

    def _peer_timeout_s(self, kind: str, name: str) -> float | None:
        """Return the timeout to restart after a stall, or None if the timer awaits no peer."""
        options = self.cluster.options
        if kind == "failover":
            timeout_s = framework_lifecycle.failover_s(self.cluster, self.cluster.frameworks[name])
            return min(timeout_s, options.agent_timeout_s)
        if kind in LIVENESS_TIMERS:
            return options.agent_timeout_s
        if kind == "holdoff":
            return options.allocation_recovery_timeout_s
        if kind == "offer":
            return self.cluster.offers[name].timeout_s
        if kind == "revoke":
            return options.revocation_grace_s
        if kind == "inverse":
            return options.offer_timeout_s
        if kind == "standby-hold":
            return options.standby_hold_s
        return None

    def _allocate(self, now: Now, seconds_of: Callable[[], float] | None) -> None:
        c = self.cluster
        started = seconds_of() if seconds_of is not None else 0.0
        # If the allocator raises, the cycle stays pending and is retried.
        c.allocation.not_before_s = now.monotonic_s + _RETRY_S
        c.allocation.began_s = now.monotonic_s
        revocation.check_progress(c, now)
        earmarks.advance_touched(c, now)
        # The cycle must see the loans that the allocator chose before a transaction.
        loans.apply_plans(c, now)
        if c.places.awaited:
            places.restore_returned(c, now)
        grants = c.allocator.allocate(c.ledger, now.monotonic_s)
        places.follow(c, now)
        c.allocation.wanted_since_s = c.allocation.postponed_s = None
        offer_lifecycle.make_offers(c, grants, now)
        inverse_offers.send_pending(c, now)
        needs.send_updates(c)
        watch.queue_outlooks(c)
        holder_warnings.schedule_review(c, now)
        guarantees.schedule_push(c, now)
        if c.plans.allocator is not None:
            plans.update_pause(c, now)
        revocation.apply_plans(c, now)
        loans.apply_plans(c, now)
        self._log_failures()
        took = seconds_of() - started if seconds_of is not None else 0.0
        c.counters["allocation_cycles"] += 1
        c.allocation.record(took)
        c.allocation.not_before_s = now.monotonic_s + took / c.options.allocation_load

    def _log_failures(self) -> None:
        """Log allocator failures that are new since the last cycle."""
        c = self.cluster
        failures = c.allocator.failures()
        for name, failure in failures.items():
            if failure.count != self._failures_seen.get(name):
                c.drop("allocator-record-failed", record=name, why=failure.reason)
        self._failures_seen = {name: failure.count for name, failure in failures.items()}


def _heartbeat(c: Cluster, name: str, now: Now) -> None:
    c.to_framework(c.frameworks[name], sched.Event(type=sched.Event.HEARTBEAT))
    c.timers.set(("heartbeat", name), now.monotonic_s + c.options.heartbeat_s)


# Timer kind -> handler, which receives the timer's name.
_TIMERS: Final[dict[str, Callable[[Cluster, str, Now], object]]] = {
    "offer": offer_lifecycle.expire,
    "silent": offer_lifecycle.pause_expired,
    "revoke": revocation.on_deadline,
    "loan": loans.on_timer,
    "leftovers": leftovers.review,
    "account-work": account_work.review,
    "holders": holder_warnings.review,
    "calendar": reservations.review,
    "usage": past_usage.sample,
    "usage-store": past_usage.store,
    "places-store": places.store,
    "places-expiry": places.expire,
    "earmarks": earmarks.advance,
    "guarantees": guarantees.push,
    "plan": plans.on_clock,
    "inverse": inverse_offers.expire,
    "inverse-again": inverse_offers.expire_filter,
    "heartbeat": _heartbeat,
    "failover": framework_lifecycle.failover_expired,
    "standby-hold": framework_lifecycle.promote,
    "standby-heartbeat": standbys.heartbeat,
    "pings": liveness.send_pings,
    "unreachable": liveness.timed_out,
    "drained": decommission.check_drained,
    "expected": recovery.on_timeout,
    "removal": lambda c, _, now: liveness.process_removals(c, now),
    "holdoff": lambda c, _, now: recovery.resume_offers(c, now),
    "security-policy": security_policy.send_queued,
    "services": service_addresses.broadcast,
    "mark": identity.advance,
    "reports": identity.review_reports,
    "pulse": lambda c, _, now: c.renew_pulse(now),
}
