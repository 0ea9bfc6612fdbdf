"""Build the Mesos tasks of a job."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from frameworks.flow.core.jobs import JobSpec
from mesos_py.builders.containers import docker_container, fit
from mesos_py.builders.tasks import uri
from mesos_py.cell.transaction import Transaction
from mesos_py.model.task_output import PIPED_LABEL
from mesos_py.resources import Resources, ranges
from mesos_py.resources.overlap import without
from mesos_py.resources.usable import take_any, usable
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.gangs import add_variables
from mesos_py.v1.cell_pb2 import Claim, Commit
from mesos_py.v1.types_pb2 import Environment, TaskInfo

# The instance, attempt, task ID and agent ID of a launch.
type Launch = tuple[int, int, str, str]


def template_of(job: JobSpec) -> bytes:
    """Serialize the part of a task that all instances share. Raises InvalidValue."""
    task = TaskInfo(name=job.name, resources=job.needs.to_proto())
    command = task.command
    if isinstance(job.command, str):
        command.shell, command.value = True, job.command
    else:
        command.shell, command.value = False, job.command[0]
        command.arguments.extend(job.command)
    task.labels.labels.add(key=PIPED_LABEL)
    for key, value in job.labels.items():
        task.labels.labels.add(key=key, value=value)
    if job.time_limit_s is not None:
        task.max_completion_time.nanoseconds = int(job.time_limit_s * 1e9)
    command.uris.extend(map(uri, job.uris))
    if job.image:
        task.container.CopyFrom(docker_container(job.image))
        fit(command, task.container)
    return task.SerializeToString()


def add_claims(commit: Commit, template: bytes, job: JobSpec, launches: Iterable[Launch]) -> None:
    """Add tasks of one job to a commit. Unlike `Transaction.launch`, this repeats no checks."""
    # Changing and copying one message is faster than filling new ones.
    claim = Claim()
    task = claim.task
    task.MergeFromString(template)
    task_id, agent_id, claims = task.task_id, task.agent_id, commit.claims
    add = partial(task.command.environment.variables.add, type=Environment.Variable.VALUE)
    instance, attempt = add(name="MESOS_PY_INSTANCE"), add(name="MESOS_PY_ATTEMPT")
    for name, value in {"MESOS_PY_INSTANCES": str(job.instances), **job.env}.items():
        add(name=name, value=value)
    for launch in launches:
        index, number, task_id.value, agent_id.value = launch
        instance.value, attempt.value = str(index), str(number)
        claims.add().CopyFrom(claim)
        if job.tasks and job.tasks[index].env:
            env = dict(job.tasks[index].env)
            variables = claims[-1].task.command.environment.variables
            for variable in variables:
                variable.value = env.pop(variable.name, variable.value)
            for name, value in env.items():
                variables.add(name=name, type=Environment.Variable.VALUE, value=value)


def choose_resources(
    transaction: Transaction,
    agent_ids: Iterable[str],
    ports: Mapping[str, int],
    others: Iterable[Mapping[str, Resources]],
) -> dict[str, Resources]:
    """Rewrite the tasks in a transaction to use the role's reservations first, and to name ports.

    `ports` has the number of ports for each task ID that needs any.

    Returns the resources that the tasks take from each agent on which there was a choice. `others`
    has the same information for earlier, unconfirmed transactions. Their resources are treated as
    used, because the cluster state may still show them as free.
    """
    agents = transaction.view.agents
    taken = {each: EMPTY for each in agent_ids if ports or agents[each].free.has_reserved}
    if not taken:
        return taken
    free = {each: transaction.free(agents[each]) for each in taken}
    for other in others:
        for agent_id in other.keys() & free.keys():
            free[agent_id] = without(free[agent_id], other[agent_id])
    for task in (claim.task for claim in transaction.message.claims):
        if (agent_id := task.agent_id.value) not in free:
            continue
        if count := ports.get(task.task_id.value):
            choices = usable(free[agent_id])
            if ranges.count(choices.ranges.get("ports", ())) < count:
                # The planner counted enough ports in the cluster state, so a task of an unconfirmed
                # transaction has already ended. At worst, the master reports a conflict.
                choices = usable(transaction.free(agents[agent_id]))
            _add_ports(task, choices.pick("ports", count))
        # If the task no longer fits, leave its resources unchanged. The master will report a
        # conflict.
        if exact := take_any(free[agent_id], Resources.from_proto("resources", task.resources)):
            del task.resources[:]
            task.resources.extend(exact.to_proto())
            free[agent_id] -= exact
            taken[agent_id] += exact
    return taken


def _add_ports(task: TaskInfo, numbers: Sequence[int]) -> None:
    task.resources.extend(Resources.of(ports=[(port, port) for port in numbers]).to_proto())
    variables = {f"PORT{index}": str(port) for index, port in enumerate(numbers)}
    add_variables(
        task, {"PORT": str(numbers[0]), "PORTS": ",".join(variables.values()), **variables}
    )
