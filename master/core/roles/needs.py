"""Handle REQUEST, with which frameworks declare their needs.

Requests marked `waiting` are used only by EXPLAIN. The others are needs: they are capped by
`RolePolicy.need_limit` and passed to the allocator. A NEEDS event follows the next allocation
cycle, when admission is known, and every later change.

A disconnected framework keeps its needs. They protect its resources but trigger no revocation. Its
driver declares them again on reconnecting; a new scheduler instance starts with none.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Needs
from master.core.validation.task_checks import check_chargeable, check_task
from mesos_py import allocation as alloc
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_id
from mesos_py.constraints import where_of
from mesos_py.errors import InvalidValue, MesosPyError, shortened
from mesos_py.model.messages import Message, role_name, untyped
from mesos_py.model.task_units import check_priority
from mesos_py.model.time_limits import limits_in, obeys_limits
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors
from mesos_py.resources import Resources
from mesos_py.resources.vector import milli_text
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import authorize_task, effective_user
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

MAX_NEEDS: Final = 1000
# Maximum size of a call, which is stored and echoed in events and explanations.
MAX_BYTES: Final = 1024 * 1024
# Maximum number of reduced needs that are reported individually.
_MAX_REPORTED: Final = 20


def request(c: Cluster, framework: Framework, call: sched.Call.Request, now: Now) -> None:
    """Replace all of the framework's requests, or reply with REFUSED and change nothing."""
    try:
        _check(framework, call)
        for item in (each for each in call.requests if each.HasField("example")):
            _check_example(c, framework, item)
    except MesosPyError as error:
        c.refuse_call(framework, sched.Call.REQUEST, error, now)
        return
    # Copy, because a submessage keeps its whole batch in memory.
    given = list(sched.Call.Request(requests=call.requests).requests)
    framework.needs.has_example = any(item.HasField("example") for item in given)
    for item in given:
        item.ClearField("example")  # It may hold secrets, and others can view requests.
    framework.requests = given
    declared = [item for item in given if not item.waiting]
    if not declared and not framework.needs.declared:
        return
    c.needs.unanswered.add(framework.framework_id)
    if declared != framework.needs.declared:
        framework.needs.declared = declared
        if apply_limits(c, framework):
            c.publish_framework(framework, now)
    c.request_allocation(now)


def _check(framework: Framework, call: sched.Call.Request) -> None:
    if len(call.requests) > MAX_NEEDS:
        raise InvalidValue("requests", len(call.requests), f"must be at most {MAX_NEEDS}")
    if call.ByteSize() > MAX_BYTES:
        raise InvalidValue("requests", call.ByteSize(), f"must be at most {MAX_BYTES} bytes")
    for item in call.requests:
        resources = Resources.from_proto("requests.resources", item.resources)
        resources.require_unreserved("requests.resources")
        if item.waiting:
            continue
        if not resources:
            raise InvalidValue("requests.resources", "", "must not be empty")
        if item.HasField("count") and item.count < 1:
            raise InvalidValue("requests.count", item.count, "must be at least 1")
        if item.agent_id.value:
            check_id("requests.agent_id", item.agent_id.value)
        _check_placement(item)
        check_priority("requests.priority", item.priority)
        for name, time_s in (("queued_at", item.queued_at), ("submitted_at", item.submitted_at)):
            if not math.isfinite(time_s):
                raise InvalidValue(f"requests.{name}", time_s, "must be a finite number")
        role = item.role
        if (item.HasField("role") or not framework.roles) and role not in framework.roles:
            raise InvalidValue("requests.role", role, "is not a role of the framework")


def _check_example(c: Cluster, framework: Framework, item: pb.Request) -> None:
    """Raise the error with which the master would refuse to launch the request's example."""
    task, role = pb.TaskInfo(), item.role or next(iter(framework.roles), "")
    task.CopyFrom(item.example)
    task.task_id.value = "example-of-a-need"
    del task.resources[:]
    task.resources.extend(item.resources)
    authorize_task(framework.caller, task, framework.info.user)
    _, size, *_ = check_task(framework, task, task.agent_id.value, role, c.options.max_task_bytes)
    if not task.HasField("executor"):
        check_chargeable(size, role, c.policies)


def _may_run_tasks(framework: Framework) -> bool:
    """Return whether a framework may run tasks as its own user, or has shown another user."""
    if framework.needs.has_example or framework.tasks or framework.caller.is_job:
        return True
    return framework.caller.may(Action.RUN_TASKS, effective_user(framework.info.user))


def _check_placement(item: pb.Request) -> None:
    for name, given in (("hosts", item.hosts), ("avoid", item.avoid)):
        if "" in given:
            raise InvalidValue(f"requests.{name}", "", "must not contain an empty name")
    if "" in item.attributes:
        raise InvalidValue("requests.attributes", "", "must not contain an empty name")
    if item.per_agent and not item.gang:
        raise InvalidValue("requests.per_agent", item.per_agent, "applies only to a gang")
    if item.same and not item.gang:
        raise InvalidValue("requests.same", item.same, "applies only to a gang")
    if item.same_is_preferred and not item.same:
        raise InvalidValue("requests.same_is_preferred", True, "requires requests.same")
    limit_ns = item.max_task_duration.nanoseconds
    if item.HasField("max_task_duration") and limit_ns <= 0:
        raise InvalidValue("requests.max_task_duration", limit_ns, "must be positive")


def need_of(item: pb.Request, role: str, clock_offset_s: float = 0.0) -> alloc.Need:
    """Convert a validated `Request` message to the allocator's `Need`.

    `clock_offset_s` converts a Unix time to the monotonic clock.
    """
    limit_ns = item.max_task_duration.nanoseconds
    return alloc.Need(
        role,
        Resources.from_proto("requests.resources", item.resources),
        item.count or 1,
        item.agent_id.value,
        item.mandatory,
        item.name,
        where_of(item),
        item.gang,
        item.per_agent,
        limit_ns / 1e9 if limit_ns > 0 else None,
        item.priority,
        item.service,
        item.preemptible,
        item.surge,
        item.same,
        item.same_is_preferred,
        item.interactive,
        item.queued_at + clock_offset_s if item.HasField("queued_at") else None,
        item.submitted_at + clock_offset_s if item.HasField("submitted_at") else None,
        item.gpu_model[:64],
    )


# --- Need limits ---------------------------------------------------------------------------------


def apply_limits(c: Cluster, framework: Framework) -> bool:
    """Cap a framework's requests at what its roles may declare. Return whether they changed."""
    state, capped = framework.needs, limited(framework, c.policies)
    is_changed = state.rows != capped.rows
    state.accepted, state.rows, state.reductions = capped.accepted, capped.rows, capped.reductions
    return is_changed


def limited(framework: Framework, policies: Mapping[str, RolePolicy]) -> Needs:
    """Return a framework's requests as `policies` would cap them.

    Requests count against a limit in declaration order. A request that exceeds the limit has its
    task count reduced. The request is dropped if it is a gang, or if not even one task fits.
    """
    state = Needs(declared=framework.needs.declared)
    offset_s = framework.registered.monotonic_s - framework.registered.wall_s
    rows: list[alloc.Need] = []
    used: dict[str, dict[str, int]] = {}
    if not (is_allowed := _may_run_tasks(framework)) and state.declared:
        user = effective_user(framework.info.user)
        state.reductions.append(
            Message(f"all needs dropped: the framework may not run tasks as {user!r}")
        )
    for item in state.declared if is_allowed else ():
        what = Message(f"need {item.name!r}" if item.name else "a need")
        role = item.role or next(iter(framework.roles), "")
        if role not in framework.roles or role in framework.withdrawn_roles:
            state.reductions.append(what + ": the framework no longer has the " + role_name(role))
            continue
        resources = Resources.from_proto("requests.resources", item.resources)
        is_limited = obeys_limits(resources, is_service=item.service)
        times = limits_in(policies, role) if is_limited else None
        if times and not times.allows(item.max_task_duration.nanoseconds / 1e9):
            state.reductions.append(
                what + ": dropped, its time limit is above " + untyped(times.maximum)
            )
            continue
        requested = item.count if item.HasField("count") else 1
        limiting, limit = _limit(policies, role)
        spent = used.setdefault(limiting, {})
        count, short = _allowed(resources, requested, limit, spent)
        if count < requested:
            # Drop the whole gang, because a partial gang cannot use the resources revoked for it.
            count = 0 if item.gang else count
            left = f"reduced from {requested} to {count}" if count else "dropped"
            maximum = f"{milli_text(limit[short])} {short}"
            state.reductions.append(
                what + f": {left}, " + role_name(limiting) + f" allows needs of {maximum} at most"
            )
        if not count:
            continue
        for name, milli in resources.scalars.items():
            spent[name] = spent.get(name, 0) + count * milli
        accepted = pb.Request()
        accepted.CopyFrom(item)
        accepted.count, accepted.role = count, role
        if times and not item.HasField("max_task_duration"):
            accepted.max_task_duration.nanoseconds = round(times.default_s * 1e9)
        if times and item.service:
            # A new instance gets a new time limit. If it kept its predecessor's place, a service
            # could hold its GPUs for ever by restarting just before each limit.
            accepted.ClearField("surge")
        state.accepted.append(accepted)
        rows.append(need_of(accepted, role, offset_s))
    state.rows = tuple(rows)
    return state


def _limit(policies: Mapping[str, RolePolicy], role: str) -> tuple[str, Mapping[str, int]]:
    """Return the nearest role with a need limit and that limit, or (role, {}) if none."""
    for name in ancestors(role):
        limit = policies.get(name, DEFAULT_POLICY).need_limit
        if limit:
            return name, limit
    return role, {}


def _allowed(
    resources: Resources, requested: int, limit: Mapping[str, int], spent: Mapping[str, int]
) -> tuple[int, str]:
    """Return how many bundles fit within the limit, and the name of the limiting resource."""
    count, short = requested, ""
    for name, milli in resources.scalars.items():
        if name in limit and milli:
            fits = max(0, limit[name] - spent.get(name, 0)) // milli
            if fits < count:
                count, short = fits, name
    return count, short


def policy_changed(c: Cluster, now: Now) -> None:
    """Reapply need limits to all frameworks after a role policy change."""
    for framework in c.frameworks.values():
        if framework.needs.declared and apply_limits(c, framework):
            c.needs.unanswered.add(framework.framework_id)
            c.publish_framework(framework, now)


def roles_changed(c: Cluster, framework: Framework) -> None:
    """Reapply need limits after the framework's roles change. The caller updates the allocator."""
    if framework.needs.declared and apply_limits(c, framework):
        c.needs.unanswered.add(framework.framework_id)


def forget(framework: Framework) -> None:
    """Clear the framework's needs. The caller updates the allocator."""
    framework.needs = Needs()


# --- Responses -----------------------------------------------------------------------------------


def send_updates(c: Cluster) -> None:
    """Send NEEDS to frameworks whose needs or admission changed. Called after each cycle."""
    state = c.needs
    waiting = c.allocator.waiting()
    if not state.unanswered and not waiting and not state.waiting:
        return
    due = state.unanswered | (waiting.keys() ^ state.waiting.keys())
    state.unanswered = set()
    state.waiting = dict(waiting)
    for framework_id in sorted(due):
        framework = c.frameworks.get(framework_id)
        if framework is None:
            continue
        why = waiting.get(framework_id)
        messages = framework.needs.reductions[:_MAX_REPORTED]
        if len(framework.needs.reductions) > _MAX_REPORTED:
            messages.append(
                f"{len(framework.needs.reductions) - _MAX_REPORTED} more needs were reduced"
            )
        if why is not None:
            messages.append("not admitted: " + why)
        event = sched.Event(type=sched.Event.NEEDS)
        event.needs.accepted.extend(framework.needs.accepted)
        event.needs.admitted = why is None
        event.needs.message = shortened("; ".join(messages))
        c.to_framework(framework, event)


def findings(c: Cluster, framework: Framework) -> list[str]:
    """Describe the needs that limits have reduced, for EXPLAIN."""
    return ["need limit applied: " + cut for cut in framework.needs.reductions[:_MAX_REPORTED]]
