"""Framework subscription, updates, failover and removal, following Mesos v1 semantics."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from master.core.frameworks import rights, standbys
from master.core.offers import inverse_offers, loans, offer_lifecycle, operation_status, revocation
from master.core.roles import guarantees, needs, places, plans
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework, StreamAttempt
from master.core.tasks import kills, leftovers
from master.core.transactions import earmarks, watch
from master.core.validation import permissions
from master.core.validation.framework_checks import (
    check_info,
    checked_min_free,
    checked_roles,
    checked_suppressed,
)
from mesos_py import allocation as alloc
from mesos_py import constraints
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_id
from mesos_py.constraints import Constraint
from mesos_py.errors import (
    FrameworkRemoved,
    InvalidValue,
    MesosPyError,
    UnsupportedProtocol,
    shortened,
)
from mesos_py.model.task_states import is_terminal
from mesos_py.model.time_limits import encode_limits
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

Capability = pb.FrameworkInfo.Capability


def subscribe(c: Cluster, link: int, call: sched.Call, now: Now) -> None:
    """Handle SUBSCRIBE: reply with SUBSCRIBED or STANDBY, or with ERROR and close the stream."""
    attempt = _attempt_of(call, c.caller(link))
    late = any(
        attempt.is_superseded_by(framework.stream_attempt) for framework in c.frameworks.values()
    )
    if late or standbys.is_superseded(c, attempt):
        c.drop("subscription-overtaken", link=link)
        c.outbox.close(link, "superseded by a newer stream of the framework")
        return
    try:
        subscription = _validate(c, call, c.caller(link))
        known = c.frameworks.get(subscription.info.id.value)
        if call.subscribe.standby and standbys.must_wait(c, known, call.subscribe, attempt):
            standbys.join(c, subscription.info.id.value, link, call, attempt, now)
            return
    except MesosPyError as error:
        standbys.supersede(c, attempt)
        _reject(c, link, error)
        return
    standbys.supersede(c, attempt)
    _send_subscribed(c, _admit(c, link, call, subscription, now), call, now)


def promote(c: Cluster, framework_id: str, now: Now) -> bool:
    """Activate the first standby whose subscription is still valid; return False if none is."""
    promoted = False
    while not promoted and (standby := standbys.pop_next(c, framework_id)) is not None:
        try:
            subscription = _validate(c, standby.call, c.caller(standby.link))
        except MesosPyError as error:
            _reject(c, standby.link, error)
            continue
        c.counters["standbys_promoted"] += 1
        _send_subscribed(
            c, _admit(c, standby.link, standby.call, subscription, now), standby.call, now
        )
        promoted = True
    standbys.send_positions(c, framework_id)
    return promoted


def _attempt_of(call: sched.Call, caller: Caller) -> StreamAttempt:
    instance = call.subscribe.instance
    if instance and caller.principal is not None:
        # Scope the client-chosen instance name to the principal. Otherwise one principal could
        # supersede another's streams by reusing the name.
        instance = f"{caller.principal}\0{instance}"
    return StreamAttempt(instance, call.subscribe.attempt)


def _reject(c: Cluster, link: int, error: MesosPyError) -> None:
    message = shortened(error.message)
    c.drop("subscription-refused", why=message)
    event = sched.Event(type=sched.Event.ERROR, error=sched.Event.Error(message=message))
    if isinstance(error, FrameworkRemoved):
        event.error.reason = sched.Event.Error.FRAMEWORK_REMOVED
    c.outbox.to_framework(link, event)
    c.outbox.close(link, message)


def _send_subscribed(c: Cluster, framework: Framework, call: sched.Call, now: Now) -> None:
    # Update the allocator first, because SUBSCRIBED includes the framework's guarantee.
    c.publish_framework(framework, now)
    subscribed = sched.Event.Subscribed(
        framework_id=pb.FrameworkID(value=framework.framework_id),
        heartbeat_interval_seconds=c.options.heartbeat_s,
        master_info=c.info,
        protocol_version=standbys.protocol_of(c, call),
        guaranteed_share=guarantees.for_subscription(c, framework),
        grace_limits=kills.grace_limits(c),
        time_limits=encode_limits(c.policies, framework.roles),
    )
    c.to_framework(framework, sched.Event(type=sched.Event.SUBSCRIBED, subscribed=subscribed))
    c.to_framework(framework, sched.Event(type=sched.Event.HEARTBEAT))
    c.timers.set(("heartbeat", framework.framework_id), now.monotonic_s + c.options.heartbeat_s)
    revocation.resend(c, framework)
    if framework.caller.is_job:
        rights.recheck_roles(c, framework, now)


def reject_resubscribe(c: Cluster, framework: Framework, now: Now) -> None:
    """Reject a repeated SUBSCRIBE on a stream that is already subscribed."""
    error = InvalidValue("type", "SUBSCRIBE", "this stream is already subscribed")
    c.refuse_call(framework, sched.Call.SUBSCRIBE, error, now)


@dataclass(frozen=True, slots=True)
class _Subscription:
    """The validated contents of a SUBSCRIBE call."""

    info: pb.FrameworkInfo
    roles: tuple[str, ...]
    suppressed: frozenset[str]
    constraints: dict[str, Constraint]
    min_free: dict[str, Sequence[Resources]]


def _validate(c: Cluster, call: sched.Call, caller: Caller) -> _Subscription:
    """Validate and authorize a SUBSCRIBE call without changing state. Raises MesosPyError."""
    if not call.HasField("subscribe"):
        raise InvalidValue("subscribe", "", "is missing")
    subscribe = call.subscribe
    if subscribe.protocol_version > c.options.protocol_version:
        raise UnsupportedProtocol(
            f"the client ({subscribe.client or 'unnamed'}) speaks protocol "
            f"{subscribe.protocol_version}, this master at most {c.options.protocol_version}",
            field="subscribe.protocol_version",
        )
    info = pb.FrameworkInfo()
    info.CopyFrom(subscribe.framework_info)
    framework_id = info.id.value
    if call.framework_id.value != framework_id:
        raise InvalidValue(
            "framework_id", call.framework_id.value, "differs from subscribe.framework_info.id"
        )
    roles = checked_roles(info)
    check_info(info)
    permissions.set_principal("subscribe.framework_info.principal", info, caller)
    # Skip the role checks for the job scheduler, which must be able to subscribe to kill its tasks.
    # If its role is forbidden, it is only denied new resources.
    if not caller.is_job:
        permissions.authorize_roles(caller, Action.REGISTER_FRAMEWORKS, roles)
        plans.check_roles(c, roles, c.frameworks.get(framework_id))
    suppressed = checked_suppressed(subscribe.suppressed_roles, roles)
    allowed = constraints.from_proto("offer_constraints", subscribe.offer_constraints, roles)
    min_free = checked_min_free(info, roles)
    if framework_id:
        check_id("framework_info.id", framework_id)
        adopts = permissions.authorize_takeover(c, caller, info)
        if framework_id in c.completed_frameworks:
            raise FrameworkRemoved(f"framework {framework_id}: Framework has been removed")
        if framework_id in c.frameworks:
            _keep_immutable_fields(info, c.frameworks[framework_id].info, adopts)
        elif (user := c.owners.user_of(framework_id)) is not None:
            info.user = user
        else:
            permissions.authorize_user(caller, info)
    elif subscribe.standby:
        raise InvalidValue("framework_info.id", "", "is required for a standby")
    else:
        permissions.authorize_user(caller, info)
    return _Subscription(info, roles, suppressed, allowed, min_free)


def _admit(
    c: Cluster, link: int, call: sched.Call, subscription: _Subscription, now: Now
) -> Framework:
    """Make the scheduler on `link` the active instance, creating the framework if needed."""
    info = subscription.info
    framework_id = info.id.value
    framework = c.frameworks.get(framework_id) if framework_id else None
    if framework is None:
        predates_term = bool(framework_id)
        framework_id = framework_id or c.new_framework_id()
        info.id.value = framework_id
        framework = Framework(
            framework_id,
            info,
            subscription.roles,
            registered=now,
            predates_term=predates_term,
            completed_tasks=c.new_history(),
        )
        c.frameworks[framework_id] = framework
    else:
        _displace(c, framework, now)
        framework.reregistered = now
        framework.recovered = framework.interrupted = False
    framework.link = link
    if (asked := call.subscribe.framework_info.user) != info.user:
        c.drop("framework-user-kept", framework=framework_id, user=info.user, ignored=asked)
    _record_caller(c, framework, c.caller(link), subscription, now)
    attempt = _attempt_of(call, framework.caller)
    if not attempt.instance or attempt.instance != framework.stream_attempt.instance:
        places.await_framework(c, framework_id, now)
        needs.forget(framework)
    if attempt.instance != framework.stream_attempt.instance:
        revocation.clear_responses(c, framework)
    framework.stream_attempt = attempt
    c.framework_of_link[link] = framework_id
    c.timers.cancel(("failover", framework_id))
    c.timers.cancel(("standby-hold", framework_id))
    c.counters["frameworks_subscribed"] += 1
    apply_info(c, framework, info, subscription.roles, subscription.suppressed, now)
    # Status updates sent while the framework was disconnected were dropped.
    repeat = agent_pb2.Event.RepeatUpdates(framework_id=info.id)
    event = agent_pb2.Event(type=agent_pb2.Event.REPEAT_UPDATES, repeat_updates=repeat)
    _send_to_agents(c, framework, event)
    _set_filters(
        framework, call.subscribe.offer_constraints, subscription.constraints, subscription.min_free
    )
    offer_lifecycle.resume_offers(c, framework, now)
    return framework


def _record_caller(
    c: Cluster, framework: Framework, caller: Caller, subscription: _Subscription, now: Now
) -> None:
    framework.caller = caller
    info, roles = subscription.info, subscription.roles
    if c.options.authenticate_frameworks and caller.principal is not None:
        c.owners.record(info, partial(_on_owner_durable, c, framework), now)
    caller.record(
        "subscribe", framework=framework.framework_id, name=info.name, user=info.user, roles=roles
    )


def _on_owner_durable(c: Cluster, framework: Framework, now: Now) -> None:
    if c.options.durable and c.frameworks.get(framework.framework_id) is framework:
        c.publish_framework(framework, now)


def _keep_immutable_fields(info: pb.FrameworkInfo, first: pb.FrameworkInfo, adopts: bool) -> None:
    """Keep `user` and `checkpoint` from the first subscription, as Mesos does.

    Raises InvalidValue if the principal differs, unless the caller `adopts` the framework.
    """
    if info.principal != first.principal and not adopts:
        raise InvalidValue(
            "framework_info.principal", info.principal, f"cannot change from {first.principal!r}"
        )
    info.user = first.user
    info.ClearField("checkpoint")
    if first.HasField("checkpoint"):
        info.checkpoint = first.checkpoint


def _displace(c: Cluster, framework: Framework, now: Now) -> None:
    """Drop the framework's offers, and notify and disconnect its previous instance."""
    offer_lifecycle.drop_all(
        c, framework.offers, "the framework subscribed again", now, notify=False
    )
    if framework.link is None:
        return
    event = sched.Event(
        type=sched.Event.ERROR, error=sched.Event.Error(message="Framework failed over")
    )
    c.outbox.to_framework(framework.link, event)
    c.outbox.close(framework.link, "framework failed over to another instance")
    del c.framework_of_link[framework.link]
    watch.stop(c, framework)
    framework.link = None
    framework.requests = []
    # The new instance does not inherit decline filters or offer timeout penalties.
    offer_lifecycle.resume_offers(c, framework, now)
    c.publish_framework(framework, now)


def apply_info(
    c: Cluster,
    framework: Framework,
    info: pb.FrameworkInfo,
    roles: tuple[str, ...],
    suppressed: frozenset[str],
    now: Now,
) -> None:
    """Apply a validated FrameworkInfo and forward any change to the framework's agents."""
    changed = info != framework.info
    framework.set_info(info)
    framework.partition_aware = any(c.type == Capability.PARTITION_AWARE for c in info.capabilities)
    framework.suppressed = suppressed
    other = set(framework.allowed_roles) != set(roles)
    gone = set(framework.roles) - set(roles)
    framework.roles, framework.withdrawn_roles = roles, frozenset()
    if gone:
        stale = [o for o in framework.offers if c.offers[o].role in gone]
        offer_lifecycle.drop_all(c, stale, "the framework left the role", now, notify=True)
    if other:
        needs.roles_changed(c, framework)
    if not changed:
        return
    update = agent_pb2.Event(type=agent_pb2.Event.UPDATE_FRAMEWORK)
    update.update_framework.framework_info.CopyFrom(info)
    _send_to_agents(c, framework, update)


def _send_to_agents(c: Cluster, framework: Framework, event: agent_pb2.Event) -> None:
    for agent_id in sorted(agents_of(framework)):
        c.to_agent(c.agents[agent_id], event)


def _set_filters(
    framework: Framework,
    proto: sched.OfferConstraints,
    allowed: dict[str, Constraint],
    min_free: dict[str, Sequence[Resources]],
) -> None:
    copy = None
    if allowed:
        copy = sched.OfferConstraints()
        copy.CopyFrom(proto)
    framework.constraints_proto = copy
    framework.constraints = allowed
    framework.min_free = min_free


def agents_of(framework: Framework) -> set[str]:
    """Return the reachable agents that have tasks, executors or operations of the framework."""
    found = {task.agent_id for task in framework.tasks.values()}
    found.update(agent_id for agent_id, _ in framework.executors)
    found.update(operation.agent_id for operation in framework.operations.values())
    return found


# --- Updates, suppress and revive ----------------------------------------------------------------


def update_framework(
    c: Cluster, framework: Framework, call: sched.Call.UpdateFramework, now: Now
) -> None:
    """Handle UPDATE_FRAMEWORK atomically, replying with REFUSED if it is invalid."""
    try:
        change_framework(c, framework, call, now)
    except MesosPyError as error:
        c.refuse_call(framework, sched.Call.UPDATE_FRAMEWORK, error, now)


def change_framework(
    c: Cluster, framework: Framework, call: sched.Call.UpdateFramework, now: Now
) -> None:
    """Apply a framework update. Raises MesosPyError, without changing state, if it is invalid."""
    info = pb.FrameworkInfo()
    info.CopyFrom(call.framework_info)
    info.id.value = framework.framework_id
    roles = checked_roles(info)
    check_info(info)
    given = call.framework_info.id.value
    if given not in ("", framework.framework_id):
        raise InvalidValue("framework_info.id", given, f"must be {framework.framework_id}")
    if framework.caller.principal is not None and not info.HasField("principal"):
        info.principal = framework.caller.principal
    for field in ("user", "principal", "checkpoint"):
        old, new = getattr(framework.info, field), getattr(info, field)
        if old != new:
            raise InvalidValue(f"framework_info.{field}", new, f"cannot change from {old!r}")
    suppressed = checked_suppressed(call.suppressed_roles, roles)
    allowed = constraints.from_proto("offer_constraints", call.offer_constraints, roles)
    min_free = checked_min_free(info, roles)
    permissions.authorize_roles(framework.caller, Action.REGISTER_FRAMEWORKS, roles)
    plans.check_roles(c, roles, framework)
    if roles != framework.roles:
        framework.caller.record("update_framework", framework=framework.framework_id, roles=roles)
    apply_info(c, framework, info, roles, suppressed, now)
    _set_filters(framework, call.offer_constraints, allowed, min_free)
    c.publish_framework(framework, now)
    if framework.caller.is_job:
        rights.recheck_roles(c, framework, now)


def suppress(c: Cluster, framework: Framework, named: Sequence[str], now: Now) -> None:
    """Suppress offers for the named roles, or all if none. One invalid role rejects the call."""
    try:
        roles = checked_suppressed(named, framework.roles) or frozenset(framework.roles)
    except MesosPyError as error:
        c.refuse_call(framework, sched.Call.SUPPRESS, error, now)
        return
    framework.suppressed |= roles
    c.publish_framework(framework, now)


def revive(c: Cluster, framework: Framework, named: Sequence[str], now: Now) -> None:
    """Resume offers and clear decline filters for the named roles, or all if none."""
    try:
        roles = checked_suppressed(named, framework.roles) or frozenset(framework.roles)
    except MesosPyError as error:
        c.refuse_call(framework, sched.Call.REVIVE, error, now)
        return
    framework.suppressed -= roles
    c.publish_framework(framework, now)
    c.allocator.tell(alloc.Revived(framework.framework_id, tuple(sorted(roles))))
    inverse_offers.revived(c, framework, now)


# --- Disconnection and removal -------------------------------------------------------------------


def disconnected(c: Cluster, link: int, now: Now) -> None:
    """Handle a closed scheduler stream: promote a standby or start the failover timeout."""
    if link in c.standby_of_link:
        standbys.disconnected(c, link)
        return
    framework_id = c.framework_of_link.pop(link, None)
    if framework_id is None:
        return  # The link never subscribed, or was already replaced or removed.
    framework = c.frameworks[framework_id]
    framework.link = None
    framework.requests = []
    places.await_framework(c, framework_id, now)
    watch.stop(c, framework)
    offer_lifecycle.drop_all(c, framework.offers, "the framework disconnected", now, notify=False)
    offer_lifecycle.resume_offers(c, framework, now)
    c.timers.cancel(("heartbeat", framework.framework_id))
    c.publish_framework(framework, now)
    if promote(c, framework_id, now):
        return
    timeout = failover_s(c, framework)
    if timeout <= 0:
        remove(c, framework, "disconnected, with no failover timeout", now)
    else:
        c.set_liveness_timer("failover", framework.framework_id, now.monotonic_s + timeout, now)


def failover_s(c: Cluster, framework: Framework) -> float:
    """Return how long the framework's scheduler may stay disconnected.

    If a master failure caused the disconnect, the result is at least the agent timeout.
    """
    timeout_s = framework.info.failover_timeout
    if framework.recovered or framework.interrupted:
        return max(timeout_s, c.options.agent_timeout_s)
    return timeout_s


def failover_expired(c: Cluster, framework_id: str, now: Now) -> None:
    """Handle an expired failover timeout: promote a standby or remove the framework."""
    if promote(c, framework_id, now):
        return
    framework = c.frameworks[framework_id]
    timeout_s = failover_s(c, framework)
    cause = "has not subscribed to this master" if framework.recovered else "did not come back"
    remove(c, framework, f"{cause} within {timeout_s:g} s", now)


def send_shutdown(c: Cluster, agent: Agent, framework_id: str) -> None:
    """Tell the agent to kill the framework's tasks and discard its pending updates."""
    command = agent_pb2.Event(type=agent_pb2.Event.SHUTDOWN_FRAMEWORK)
    command.shutdown_framework.framework_id.value = framework_id
    c.to_agent(agent, command)


def remove(c: Cluster, framework: Framework, why: str, now: Now) -> None:
    """Remove a framework permanently; its ID cannot subscribe to this master again.

    Its resources stay allocated until the agents report that its tasks have ended.
    """
    framework_id = framework.framework_id
    offer_lifecycle.drop_all(c, framework.offers, "the framework was removed", now, notify=False)
    watch.stop(c, framework)
    earmarks.forget_framework(c, framework, now)
    for agent_id in sorted(agents_of(framework)):
        send_shutdown(c, c.agents[agent_id], framework_id)
        leftovers.watch(c, agent_id, now)
    for task in [*framework.tasks.values(), *framework.unreachable_tasks.values()]:
        # The agent gives a stopping task its CPUs back without being told.
        loans.end_loan(c, task, now)
        if is_charged := c.ledger.allocation(task.agent_id, task.holder) is not None:
            c.linger(task.agent_id, task.holder)
        if is_terminal(task.state):
            c.complete(framework, task, now)
        else:
            handle = leftovers.keep if is_charged else leftovers.end
            handle(c, framework, task, f"the framework {why}", now)
    for executor in framework.executors.values():
        # An executor without resources still keeps the agent from being drained.
        c.linger(executor.agent_id, executor.holder)
        c.agents[executor.agent_id].executors.discard((framework_id, executor.executor_id))
        c.archive_executor(framework, executor, now)
    framework.executors.clear()
    operation_status.forget_framework(c, framework, now)
    framework.requests = []
    places.forget_framework(c, framework_id, now)
    needs.forget(framework)
    c.timers.cancel(("failover", framework_id))
    c.timers.cancel(("heartbeat", framework_id))
    c.timers.cancel(("silent", framework_id))
    standbys.disconnect_all(c, framework_id, "Framework has been removed")
    framework.unregistered = now
    if framework.link is not None:
        c.framework_of_link.pop(framework.link, None)
        c.outbox.close(framework.link, f"the framework {why}")
        framework.link = None
    c.owners.end(framework_id, now)
    c.retire(framework)
    c.counters["frameworks_removed"] += 1
    c.allocator.tell(alloc.FrameworkRemoved(framework_id))
    # The framework may have had bookings, which keep resources idle until the next cycle.
    c.request_allocation(now)
