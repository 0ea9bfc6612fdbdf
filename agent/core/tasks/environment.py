"""Environment variables of tasks and executors. The agent's own environment is not inherited."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from urllib.parse import quote

from agent.core.state.agent_state import AgentState, Settings
from agent.core.state.records import Executor, role_of
from mesos_py.errors import InvalidValue
from mesos_py.executor.environment import BACKOFF_MAX_S, ENDPOINT
from mesos_py.model.project_files import JUPYTER_DATA, VENV
from mesos_py.resources import Resources, ranges
from mesos_py.v1 import types_pb2 as pb

DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# mesos-py extension that identifies a container's processes even if they daemonize.
CONTAINER_ID = "MESOS_CONTAINER_ID"
# Maximum number of PORT0, PORT1, ... variables.
NUMBERED_PORTS = 100
# Longer port lists use ranges, because the kernel limits a variable to 128 KB.
LISTED_PORTS = 1000
# mesos-py extension: the sandbox's URL, which stays valid after the task ends.
FILES_URL = "MESOS_PY_FILES_URL"

_DURATION_UNITS = (
    ("weeks", 604_800 * 10**9),
    ("days", 86_400 * 10**9),
    ("hrs", 3_600 * 10**9),
    ("mins", 60 * 10**9),
    ("secs", 10**9),
    ("ms", 10**6),
    ("us", 10**3),
    ("ns", 1),
)


def duration_text(seconds: float) -> str:
    """Format a duration as Mesos does.

    Use the largest unit reached ("5secs"), the next smaller one if only that gives an integer
    ("90secs"), or else a fraction ("1.0000001secs").
    """
    nanoseconds = round(seconds * 1e9)
    for index, (unit, size) in enumerate(_DURATION_UNITS):
        if nanoseconds >= size:
            for near, near_size in _DURATION_UNITS[index : index + 2]:
                if nanoseconds % near_size == 0:
                    return f"{nanoseconds // near_size}{near}"
            return f"{nanoseconds / size:.15g}{unit}"
    return "0ns"


def for_command(state: AgentState, executor: Executor, task: pb.TaskInfo) -> dict[str, str]:
    """Return the variables that the agent sets for a command task."""
    found = {
        **common(state, executor),
        **port_variables(task.resources),
        **amount_variables(task.resources),
        **({"MESOS_PY_AGENT_PYTHON": state.settings.python} if state.settings.python else {}),
        "MESOS_TASK_ID": task.task_id.value,
        "MESOS_ALLOCATION_ROLE": role_of(task, executor.framework),
    }
    if task.venv:
        venv = f"{found['MESOS_SANDBOX']}/{VENV}"
        found |= {"VIRTUAL_ENV": venv, "JUPYTER_PATH": f"{venv}/{JUPYTER_DATA}"}
        # Keep a shell's profile from replacing PATH.
        found["MESOS_PY_KEEP_PATH"] = "1"
    return with_venv(found, found, task)


def with_venv(variables: dict[str, str], own: dict[str, str], task: pb.TaskInfo) -> dict[str, str]:
    """Put a task's virtual environment first in any PATH. `own` has the agent's variables."""
    if not (task.venv and "PATH" in variables):
        return variables
    return variables | {"PATH": f"{own['MESOS_SANDBOX']}/{VENV}/bin:{variables['PATH']}"}


def for_executor(
    state: AgentState, executor: Executor, info: pb.ExecutorInfo, first: pb.TaskInfo
) -> dict[str, str]:
    """Return the variables that the agent sets for a custom executor."""
    timeout_s = state.settings.recovery_timeout_s
    checkpoint = executor.framework.info.checkpoint and timeout_s > 0
    return {
        **(_reconnect_variables(timeout_s) if checkpoint else {}),
        **common(state, executor),
        **port_variables(info.resources),
        **_endpoint_variables(state.settings),
        "MESOS_ALLOCATION_ROLE": role_of(first, executor.framework),
        "MESOS_CHECKPOINT": "1" if checkpoint else "0",
        # Unused here, but Mesos sets it for every executor.
        "MESOS_HTTP_COMMAND_EXECUTOR": "0",
        "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD": duration_text(shutdown_grace_s(state, info)),
    }


def _reconnect_variables(timeout_s: float) -> dict[str, str]:
    """Return the variables that control how an executor reconnects to a restarted agent."""
    return {
        "MESOS_RECOVERY_TIMEOUT": duration_text(timeout_s),
        "MESOS_SUBSCRIPTION_BACKOFF_MAX": duration_text(BACKOFF_MAX_S),
    }


def _endpoint_variables(settings: Settings) -> dict[str, str]:
    """Return the agent's endpoints: gRPC for the mesos-py SDK and HTTP for Mesos executors."""
    found = {ENDPOINT: settings.executor_endpoint}
    if settings.http_endpoint:
        found["MESOS_AGENT_ENDPOINT"] = settings.http_endpoint
        found["MESOS_SLAVE_PID"] = f"slave(1)@{settings.http_endpoint}"
        # The executor's libprocess must pick its own port.
        found["LIBPROCESS_PORT"] = "0"
    return found


def amount_variables(resources: Iterable[pb.Resource]) -> dict[str, str]:
    """Return the environment variables MESOS_TASK_CPUS and MESOS_TASK_MEM (in MB)."""
    totals = {"cpus": 0.0, "mem": 0.0}
    for each in resources:
        if each.name in totals:
            totals[each.name] += each.scalar.value
    return {f"MESOS_TASK_{name.upper()}": f"{round(n, 3):.15g}" for name, n in totals.items()}


def port_variables(resources: Iterable[pb.Resource]) -> dict[str, str]:
    """Return MESOS_PORTS, PORTS, PORT and PORT0, PORT1, ... for the allocated ports.

    These are host ports, even if the task has its own network.
    """
    ports = Resources.from_proto("resources", resources).plain.ranges.get("ports")
    if not ports:
        return {}
    if ranges.count(ports) <= LISTED_PORTS:
        text = ",".join(map(str, ranges.numbers(ports)))
    else:
        text = ",".join(f"{begin}-{end}" if end > begin else str(begin) for begin, end in ports)
    first = [str(port) for port in islice(ranges.numbers(ports), NUMBERED_PORTS)]
    numbered = {f"PORT{number}": port for number, port in enumerate(first)}
    return {"MESOS_PORTS": text, "PORTS": text, "PORT": first[0], **numbered}


def command_variables(command: pb.CommandInfo) -> dict[str, str]:
    """Return the variables that the framework set on the command.

    Raises InvalidValue for an invalid name or value, or for a secret reference.
    """
    variables: dict[str, str] = {}
    for variable in command.environment.variables:
        name = variable.name
        if not name or "=" in name or "\0" in name:
            raise InvalidValue("environment", name, "is not a valid variable name")
        value = variable.value
        if variable.type == pb.Environment.Variable.SECRET:
            if variable.secret.type != pb.Secret.VALUE:
                raise InvalidValue("environment", name, "secret references are not supported")
            try:
                value = variable.secret.value.data.decode()
            except UnicodeDecodeError:
                raise InvalidValue("environment", name, "has a secret that is not UTF-8") from None
        if "\0" in value:
            raise InvalidValue("environment", name, "has a null character in its value")
        variables[name] = value
    return variables


def shutdown_grace_s(state: AgentState, info: pb.ExecutorInfo) -> float:
    """Return the seconds that an executor has between SHUTDOWN and SIGKILL."""
    if info.HasField("shutdown_grace_period"):
        return max(0.0, info.shutdown_grace_period.nanoseconds / 1e9)
    return state.settings.executor_shutdown_grace_s


def common(state: AgentState, executor: Executor) -> dict[str, str]:
    """Return the variables that are set for both tasks and executors."""
    directory = "/".join((state.settings.work_dir, *executor.sandbox))
    served = {}
    if state.settings.files_url:
        names = (*executor.key, executor.container_id)
        served[FILES_URL] = "/".join((state.settings.files_url, *map(quote, names)))
    return {
        **served,
        "PATH": DEFAULT_PATH,
        "MESOS_FRAMEWORK_ID": executor.key[0],
        "MESOS_EXECUTOR_ID": executor.key[1],
        "MESOS_AGENT_ID": state.agent_id,
        "MESOS_SLAVE_ID": state.agent_id,
        "MESOS_DIRECTORY": directory,
        "MESOS_SANDBOX": directory,
        CONTAINER_ID: executor.container_id,
        **executor.device_env,
    }
