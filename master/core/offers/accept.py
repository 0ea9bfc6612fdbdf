"""Handle ACCEPT: validate the whole call, claim its resources, then instruct the agent."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from master.allocator import user_caps
from master.core.offers import offer_lifecycle, offer_metrics, operation_status, resource_operations
from master.core.offers.launch_plan import LaunchPlan, Reason, launch
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Framework, Offer, Task
from master.core.tasks import master_updates
from mesos_py.base.clock import Now
from mesos_py.errors import Forbidden, InvalidValue, MesosPyError, shortened, shown
from mesos_py.model.task_states import TASK_DROPPED, TASK_ERROR
from mesos_py.model.task_units import unit_labels
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY, total
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

Operation = pb.Offer.Operation
_LAUNCH: Final = Operation.LAUNCH
LAUNCHES: Final = frozenset({Operation.LAUNCH, Operation.LAUNCH_GROUP})
_INVALID: Final = {
    Operation.LAUNCH: pb.TaskStatus.REASON_TASK_INVALID,
    Operation.LAUNCH_GROUP: pb.TaskStatus.REASON_TASK_GROUP_INVALID,
}

# Maximum non-launch operations per call; each becomes a separate event for the agent.
MAX_OPERATIONS: Final = 1000
# Maximum length of the error message stored with a rejected task.
_MAX_MESSAGE_CHARS: Final = 2_000


def accept(c: Cluster, framework: Framework, call: sched.Call.Accept, now: Now) -> None:
    # Slicing a repeated field is faster than iterating over it.
    operations = call.operations[:]
    try:
        if len(operations) > MAX_OPERATIONS:
            _check_operation_count(operations)
        offers = usable_offers(c, framework, call)
    except InvalidValue as unusable:
        refuse_all(c, framework, call, unusable, now)
        return
    first = offers[0]
    ids, offered, max_task_s = [first.offer_id], first.resources, first.max_task_s
    if len(offers) > 1:
        ids = [offer.offer_id for offer in offers]
        offered = total(offer.resources for offer in offers)
        # For short-task offers, the smallest duration limit applies to all tasks.
        max_task_s = min((o.max_task_s for o in offers if o.max_task_s is not None), default=None)
    plan = LaunchPlan(framework, c.agents[first.agent_id], first.role, offered, max_task_s)
    if max_task_s is not None:
        plan.short = not all(offer.backfill for offer in offers)
    if c.policies and (cap := user_caps.job_cap(c.policies, plan.role)):
        operations = _within_job_cap(c, framework, operations, cap, now)
    for operation in operations:
        apply(c, plan, operation, now)
    c.ledger.claim(first.agent_id, plan.claims, ids, None, plan.conversions)
    for offer in offers:
        offer_metrics.record_outcome(c, offer, "accepted", now)
        offer_lifecycle.record_response(framework, offer, now)
        offer_lifecycle.forget(c, offer, "already accepted")
    c.counters["offers_accepted"] += len(offers)
    launch(c, plan)
    if plan.conversions:
        resource_operations.publish_total(c, plan.agent, now)
    if plan.tasks and plan.agent.unavailability is not None:
        c.inverse.agents.add(plan.agent.agent_id)
        c.request_allocation(now)
    if plan.remaining or c.plans.allocator is not None:
        _return_remainder(c, plan, call, first, offered, now)
    for info, reason, error in plan.errors:
        fail(c, plan, info, reason, error, now)


def _within_job_cap(
    c: Cluster,
    framework: Framework,
    operations: list[pb.Offer.Operation],
    cap: tuple[str, int],
    now: Now,
) -> list[pb.Offer.Operation]:
    """Drop the tasks and task groups that exceed `user_jobs`, and return the other operations."""
    (role, most), user = cap, c.user_of(framework)
    own = [f for f in c.frameworks.values() if c.user_of(f) == user] if user else [framework]
    jobs = user_caps.jobs_in([t for f in own for t in c.ledger.tenants_of(f.framework_id)], role)

    def admits(tasks: Iterable[pb.TaskInfo]) -> bool:
        units = [(info.task_id.value, unit_labels(info.labels)) for info in tasks]
        new = {user_caps.job_of(framework.framework_id, t, u) for t, u in units if not u.service}
        new -= jobs
        if new and len(jobs) + len(new) > most:
            _drop(c, framework, tasks, user_caps.job_cap_reason(role, most), now)
            return False
        jobs.update(new)
        return True

    kept = []
    for operation in operations:
        if operation.type == _LAUNCH:
            infos = [info for info in operation.launch.task_infos if admits([info])]
            operation.launch.CopyFrom(Operation.Launch(task_infos=infos))
        if operation.type == _LAUNCH or admits(tasks_of(operation)):
            kept.append(operation)
    return kept


def _return_remainder(
    c: Cluster,
    plan: LaunchPlan,
    call: sched.Call.Accept,
    offer: Offer,
    offered: Resources,
    now: Now,
) -> None:
    """Tell the allocator how the offers were used, and filter what is left of them."""
    filters = call.filters if call.HasField("filters") else None
    seconds = offer_lifecycle.refuse_seconds(c, filters)
    if c.plans.allocator is not None:
        sizes = [resources for holder, resources in plan.claims if holder.kind == "task"]
        offer_lifecycle.report_answer(c, offer, offered, sizes, seconds, now)
    if plan.remaining:
        refused = plan.remaining
        if plan.conversions:
            refused = resource_operations.originally_offered(refused, offered)
        if refused:
            offer_lifecycle.record_refusal(c, offer, refused, seconds, now)
        c.freed(plan.agent.agent_id, now)


def _check_operation_count(operations: Iterable[pb.Offer.Operation]) -> None:
    """Raise InvalidValue if there are more than MAX_OPERATIONS non-launch operations."""
    number = sum(operation.type not in LAUNCHES for operation in operations)
    if number > MAX_OPERATIONS:
        reason = f"must be at most {MAX_OPERATIONS}, excluding launches"
        raise InvalidValue("operations", number, reason)


def usable_offers(c: Cluster, framework: Framework, call: sched.Call.Accept) -> list[Offer]:
    """Validate and return the call's offers.

    Raises InvalidValue unless the list is non-empty and its offers are distinct, outstanding, owned
    by the framework, and for one role and one agent (checked in that order, as in Mesos).
    Short-task offers cannot be mixed with others.
    """
    ids: dict[str, None] = {}
    for item in call.offer_ids[:]:
        offer_id = item.value
        if offer_id in ids:
            raise InvalidValue("offer_ids", offer_id, "is in the call twice")
        ids[offer_id] = None
    if not ids:
        raise InvalidValue("offer_ids", "[]", "must name at least one offer")
    found: list[Offer] = []
    for offer_id in ids:
        offer = c.offers.get(offer_id)
        if offer is None:
            why = Disclosure.to(c, framework).text(c.ended_offers.get(offer_id, "unknown"))
            raise InvalidValue("offer_ids", offer_id, f"offer gone: {why}")
        if offer.framework_id != framework.framework_id:
            raise InvalidValue("offer_ids", offer_id, "is another framework's offer")
        found.append(offer)
    if len(found) > 1:
        _require_compatible(found)
    return found


def _require_compatible(offers: list[Offer]) -> None:
    first = offers[0]
    for offer in offers:
        if offer.role != first.role:
            raise InvalidValue("offer_ids", offer.offer_id, "the offers belong to several roles")
    for offer in offers:
        if offer.agent_id != first.agent_id:
            raise InvalidValue("offer_ids", offer.offer_id, "the offers belong to several agents")
    for offer in offers:
        if (offer.max_task_s is None) != (first.max_task_s is None):
            reason = "offers for short tasks cannot be combined with other offers"
            raise InvalidValue("offer_ids", offer.offer_id, reason)


def tasks_of(operation: pb.Offer.Operation) -> Iterable[pb.TaskInfo]:
    if operation.type == Operation.LAUNCH:
        return operation.launch.task_infos
    if operation.type == Operation.LAUNCH_GROUP:
        return operation.launch_group.task_group.tasks
    return ()


def refuse_all(
    c: Cluster, framework: Framework, call: sched.Call.Accept, error: MesosPyError, now: Now
) -> None:
    """Reject the whole call: withdraw its offers and report its tasks as dropped."""
    for item in call.offer_ids:
        offer = c.offers.get(item.value)
        if offer is not None and offer.framework_id == framework.framework_id:
            offer_lifecycle.withdraw(c, offer, "used in a call that was refused", now)
    c.refuse_call(framework, sched.Call.ACCEPT, error, now)
    for operation in call.operations:
        if operation.type not in LAUNCHES:
            operation_status.refuse(c, framework, operation, error)
        _drop(c, framework, tasks_of(operation), error.message, now)


def _drop(
    c: Cluster, framework: Framework, tasks: Iterable[pb.TaskInfo], why: str, now: Now
) -> None:
    """Report that tasks were not launched, but may be launched on a later offer."""
    for info in tasks:
        if info.task_id.value in framework.tasks:
            # A duplicate call must not report the original task as dropped.
            c.drop("refused-task-lives", task=info.task_id.value)
            continue
        status = master_updates.master_status(
            info.task_id.value,
            info.agent_id.value,
            master_updates.for_framework(framework, TASK_DROPPED),
            pb.TaskStatus.REASON_INVALID_OFFERS,
            why,
            now,
        )
        master_updates.send(c, framework, status)


def apply(c: Cluster, plan: LaunchPlan, operation: pb.Offer.Operation, now: Now) -> None:
    """Add one operation to the plan; an invalid one does not affect the others."""
    kind = operation.type
    if kind in LAUNCHES and operation.HasField("id"):
        error = InvalidValue("operations.id", operation.id.value, "is not allowed for launches")
        plan.errors.extend((info, _INVALID[kind], error) for info in tasks_of(operation))
    elif kind == _LAUNCH:
        for info in operation.launch.task_infos[:]:
            try:
                plan.include(plan.validate(c, info, now))
            except Forbidden as error:
                plan.errors.append((info, pb.TaskStatus.REASON_TASK_UNAUTHORIZED, error))
            except MesosPyError as error:
                plan.errors.append((info, pb.TaskStatus.REASON_TASK_INVALID, error))
    elif kind == Operation.LAUNCH_GROUP:
        _apply_group(c, plan, operation.launch_group, now)
    else:
        try:
            plan.add_operation(c, operation)
        except MesosPyError as error:
            operation_status.fail(c, plan.framework, operation, error, now)


def _apply_group(
    c: Cluster, plan: LaunchPlan, group: pb.Offer.Operation.LaunchGroup, now: Now
) -> None:
    try:
        plan.add_group(c, group, now)
    except MesosPyError as error:
        if not group.task_group.tasks:
            # An empty group has no task to report the error on.
            c.refuse_call(plan.framework, sched.Call.ACCEPT, error, now)
        reason = pb.TaskStatus.REASON_TASK_GROUP_INVALID
        if isinstance(error, Forbidden):
            reason = pb.TaskStatus.REASON_TASK_GROUP_UNAUTHORIZED
        plan.errors.extend((info, reason, error) for info in group.task_group.tasks)


def fail(
    c: Cluster,
    plan: LaunchPlan,
    info: pb.TaskInfo,
    reason: Reason,
    error: MesosPyError,
    now: Now,
) -> None:
    """Report a rejected task as TASK_ERROR and add it to the task history."""
    framework = plan.framework
    # The message is stored and may quote arbitrarily long input.
    why = shortened(error.message, _MAX_MESSAGE_CHARS)
    c.counters["tasks_invalid"] += 1
    c.tally(framework, error.code, f"task {shown(info.task_id.value)}: {error.message}", now)
    status = master_updates.master_status(
        info.task_id.value, plan.agent.agent_id, TASK_ERROR, reason, why, now
    )
    task_id = info.task_id.value
    if task_id and task_id not in framework.tasks and task_id not in framework.unreachable_tasks:
        task = Task(
            framework_id=framework.framework_id,
            task_id=task_id,
            agent_id=plan.agent.agent_id,
            name=info.name,
            role=plan.role,
            resources=EMPTY,
            state=TASK_ERROR,
        )
        # As in Mesos, operator events cover only tasks that were launched.
        task.statuses.keep(status)
        task.ended_wall_s = status.timestamp
        c.complete(framework, task, now)
    master_updates.send(c, framework, status)
