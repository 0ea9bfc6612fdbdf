"""Convert the core's records to operator API messages."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping

from master.core import security_policy
from master.core.agents.registry_record import record_of
from master.core.offers import inverse_offers, offer_lifecycle
from master.core.roles import plans
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Executor, Framework, Task
from master.core.tasks.services import service_instances
from mesos_py.base.clock import Now
from mesos_py.model.task_states import is_terminal
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors, policy_to_proto
from mesos_py.resources import Resources
from mesos_py.resources.gpu_surplus import kept_for_gpus
from mesos_py.resources.reservation_keys import role_of
from mesos_py.resources.vector import MILLI, total
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb


def time_info(now: Now) -> pb.TimeInfo:
    return pb.TimeInfo(nanoseconds=int(now.wall_s * 1e9))


def task_message(task: Task, now_s: float = -math.inf) -> pb.Task:
    """Convert a task to its API message.

    `now_s` is the monotonic time. If it is omitted, a current loan is reported as just begun.
    """
    message = pb.Task()
    if task.extras is not None:
        message.CopyFrom(task.extras)
    message.name = task.name
    message.task_id.value = task.task_id
    message.framework_id.value = task.framework_id
    message.agent_id.value = task.agent_id
    message.state = task.state
    message.allocation_role = task.role
    if task.executor_id is not None:
        message.executor_id.value = task.executor_id
    message.resources.extend(task.resources.to_proto())
    message.statuses.extend(task.statuses)
    if task.update_state is not None:
        message.status_update_state = task.update_state
        message.status_update_uuid = task.update_uuid
    if task.loans is not None:
        message.pause.CopyFrom(task.loans.describe(now_s))
    if task.short:
        message.short = True
    if task.revocation_cost is not None:
        message.revocation_cost = task.revocation_cost
    if task.launched_wall_s is not None:
        message.launched_time = task.launched_wall_s
    if task.ended_wall_s is not None:
        message.ended_time = task.ended_wall_s
    return message


def agent_message(c: Cluster, agent: Agent) -> op.Response.GetAgents.Agent:
    if agent.unreachable is not None:
        state = "unreachable"
    else:
        state = "connected" if agent.connected else "disconnected"
    message = op.Response.GetAgents.Agent(
        agent_info=agent.info,
        active=not agent.why_inactive,
        deactivated=agent.deactivated,
        drain_info=agent.drain,
        version=agent.version,
        total_resources=agent.total.to_proto(),
        allocated_resources=_by_role(
            [(owner.role, each) for owner, each in c.ledger.allocations(agent.agent_id).items()],
            total,
        ),
        offered_resources=_by_role(
            [(each.role, each.resources) for each in c.ledger.offers(agent.agent_id)], total
        ),
        capabilities=[pb.AgentInfo.Capability(type=kind) for kind in agent.capabilities],
        state=state,
        running_tasks=_running_tasks(c, agent),
        service_instances=len(service_instances(c, agent)),
        evacuating=agent.evacuating or None,
    )
    if lent := c.ledger.lent(agent.agent_id):
        message.lent_cpus = lent / MILLI
    if c.options.filter_gpu_resources and (gpus := agent.total.plain.scalars.get("gpus")):
        kept = kept_for_gpus(agent.total.plain.scalars, gpus)
        message.kept_for_gpus.extend(Resources({n: m for n, m in kept.items() if m}).to_proto())
    for device in agent.devices:
        message.devices.append(device.to_proto())
    for check, text in agent.problems.items():
        message.problems.add(check=check, message=text)
    if (current := security_policy.is_current(c, agent)) is not None:
        message.security_policy_current = current
    if agent.policy is not None and agent.policy.digest:
        status = message.security_policy
        status.version, status.digest, status.problem = agent.policy
    if agent.registered is not None:
        message.registered_time.CopyFrom(time_info(agent.registered))
    if agent.reregistered is not None:
        message.reregistered_time.CopyFrom(time_info(agent.reregistered))
    if agent.unreachable is not None:
        message.unreachable_time.CopyFrom(time_info(agent.unreachable))
    return message


def absent_agent_message(
    c: Cluster, agent_id: str, state: str
) -> op.Response.GetAgents.Agent | None:
    """Describe an agent known only from the registry, or return None if it has no record."""
    record = record_of(c, agent_id)
    if record is None:
        return None
    info = record.info
    message = op.Response.GetAgents.Agent(
        agent_info=info,
        deactivated=record.deactivated,
        drain_info=record.drain_info if record.HasField("drain_info") else None,
        total_resources=info.resources,
        state=state,
    )
    if (expected := c.expected.get(agent_id)) is not None and expected.refusal:
        message.version = expected.version
        message.problems.add(check="version", message=expected.refusal)
    return message


def _running_tasks(c: Cluster, agent: Agent) -> int:
    """Count an agent's active tasks, including still-exiting tasks of removed frameworks."""
    lingering = sum(each.kind == "task" for each in c.lingering_on(agent.agent_id))
    return lingering + sum(_is_active_task(c, *key) for key in agent.tasks)


def _is_active_task(c: Cluster, framework_id: str, task_id: str) -> bool:
    framework = c.frameworks.get(framework_id)
    task = framework.tasks.get(task_id) if framework is not None else None
    return task is not None and not is_terminal(task.state)


def framework_message(c: Cluster, framework: Framework) -> op.Response.GetFrameworks.Framework:
    offered = [c.offers[offer_id] for offer_id in framework.offers]
    running = [task for task in framework.tasks.values() if not is_terminal(task.state)]
    holders: list[Task | Executor] = [*running, *framework.executors.values()]
    message = op.Response.GetFrameworks.Framework(
        framework_info=framework.info,
        active=framework.connected,
        connected=framework.connected,
        recovered=framework.recovered,
        registered_time=time_info(framework.registered),
        offers=[offer_lifecycle.offer_message(c, framework, each) for each in offered],
        allocated_resources=_by_role(
            [(each.role, each.resources) for each in holders], _scalar_total
        ),
        offered_resources=_by_role(
            [(each.role, each.resources) for each in offered], _scalar_total
        ),
        suppressed_roles=sorted(framework.suppressed),
        running_tasks=len(running),
        standbys=[each.name for each in c.standbys.get(framework.framework_id, ())],
    )
    message.inverse_offers.extend(
        inverse_offers.message(c, each)
        for each in c.inverse.by_framework.get(framework.framework_id, {}).values()
        if each.link == framework.link
    )
    if framework.reregistered is not None:
        message.reregistered_time.CopyFrom(time_info(framework.reregistered))
    if framework.unregistered is not None:
        message.unregistered_time.CopyFrom(time_info(framework.unregistered))
    if framework.constraints_proto is not None:
        message.offer_constraints.CopyFrom(framework.constraints_proto)
    return message


def _by_role(
    holdings: Iterable[tuple[str, Resources]], combine: Callable[[list[Resources]], Resources]
) -> Iterator[pb.Resource]:
    """Combine holdings per role and yield them as resources tagged with that role."""
    bundles: dict[str, list[Resources]] = {}
    for role, each in holdings:
        bundles.setdefault(role, []).append(each)
    for role in sorted(bundles):
        for resource in combine(bundles[role]).to_proto():
            made = pb.Resource()
            made.CopyFrom(resource)
            made.allocation_info.role = role
            yield made


def _scalar_total(bundles: list[Resources]) -> Resources:
    return Resources(sum_scalars(bundles))


def sum_scalars(bundles: Iterable[Resources]) -> dict[str, int]:
    """Sum the scalars of the bundles, in thousandths, ignoring ranges and sets."""
    amounts: dict[str, int] = {}
    for bundle in bundles:
        for name, milli in bundle.scalars.items():
            amounts[name] = amounts.get(name, 0) + milli
    return amounts


def executor_message(executor: Executor) -> op.Response.GetExecutors.Executor:
    message = op.Response.GetExecutors.Executor(executor_info=executor.info)
    message.agent_id.value = executor.agent_id
    return message


def role_messages(c: Cluster, shares: Mapping[str, float]) -> list[pb.Role]:
    """Describe each role that has a framework, policy, usage or reservation, and its ancestors."""
    policies = plans.effective_policies(c)
    members: dict[str, list[str]] = {role: [] for role in policies}
    for framework in c.frameworks.values():
        for role in framework.roles:
            members.setdefault(role, []).append(framework.framework_id)
    for role in [*members, *shares, *_reservation_roles(c), *c.roles_with_past_usage()]:
        for above in ancestors(role):
            members.setdefault(above, [])
    return [
        _role_message(c, role, policies.get(role), members[role], shares.get(role))
        for role in sorted(members)
    ]


def _reservation_roles(c: Cluster) -> set[str]:
    """Return the roles that have reservations on reachable agents."""
    present = [each.total for each in c.agents.values() if each.unreachable is None]
    keys = {key for each in present if each.has_reserved for key in each.names()}
    return {role_of(key) for key in keys} - {"*"}


def _role_message(
    c: Cluster, role: str, policy: RolePolicy | None, members: list[str], share: float | None
) -> pb.Role:
    return pb.Role(
        name=role,
        weight=(policy or DEFAULT_POLICY).weight,
        frameworks=[pb.FrameworkID(value=name) for name in sorted(members)],
        resources=Resources(dict(c.ledger.held_under(role))).to_proto(),
        share=share,
        policy=policy_to_proto(policy) if policy is not None else None,
    )
