"""Build the `TaskInfo` of an attempt."""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from frameworks.jobs.core.control import compat_env
from frameworks.jobs.core.spec import expansion, grid
from frameworks.jobs.core.spec.files import start_in_sandbox
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.spec.sidecars import Process
from frameworks.jobs.core.spec.task import TaskSpec
from frameworks.jobs.core.state.records import Attempt, Job, Run, Version, Want
from frameworks.jobs.core.state.rewind import PORTS_LABEL, REVISION_LABEL
from frameworks.jobs.core.state.submission import Submission
from mesos_py.builders.secrets import secret_variable
from mesos_py.builders.tasks import command_info, command_task
from mesos_py.model import entry_scripts
from mesos_py.model.image_digests import (
    pin,
)
from mesos_py.model.images import has_image
from mesos_py.model.job_credentials import TOKEN_VARIABLE
from mesos_py.model.job_requests import JOB_LABEL
from mesos_py.model.stopping import ordered_stop
from mesos_py.model.streams import ATTACHABLE
from mesos_py.model.task_input import STDIN_LABEL
from mesos_py.model.task_output import FOLLOWED_LABEL, PIPED_LABEL
from mesos_py.model.task_units import UnitLabels
from mesos_py.model.work_names import SUBMISSION_LABEL
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import CommandInfo, ContainerInfo, Image, Secret, TaskInfo, TaskProcess

_MAX_NAME: Final = 200


def template_of(version: Version, job_name: str = "") -> TaskInfo:
    """Build the TaskInfo that a version's tasks share, without their non-secret variables.

    Raises InvalidValue.
    """
    spec, task = version.spec, version.spec.task
    info = command_task(
        spec.name,
        "template",
        None,
        task.command or "unused",
        resources=task.size,
        user=task.user,
        kill_grace_s=spec.kill_grace_s,
        labels={**spec.labels, JOB_LABEL: job_name or spec.name},
        uris=task.uris,
        container=task.container,
        health=task.health.check if task.health else None,
        secret_env=version.secret_env,
        secret_files={path: b64decode(data) for path, data in version.secret_files.items()},
        max_completion_s=spec.hard_limit_s,
        stop=ordered_stop(
            spec.kill_signal,
            after_s=spec.timeout_s,
            notice=spec.timeout_notice,
            preemption_signal=spec.preemption_signal,
            mode=spec.kill_mode,
        ),
    )
    for each in task.templates:
        info.templates.templates.add(
            text=each.text,
            path=each.path,
            variable=each.variable,
            on_change=each.on_change,
            sidecar=each.sidecar,
        )
    if task.files:
        task.files.add_to(info)
    info.venv = task.has_venv
    info.outputs.extend(task.outputs)
    info.keep_results = spec.type == BATCH
    if task.starts_in_sandbox:
        start_in_sandbox(info)
    if has_image(task.container):
        _add_login(info.container.mesos.image, version)
    info.setup.extend(_process(each, version) for each in task.setup)
    info.sidecars.extend(_process(each, version) for each in task.sidecars)
    if task.command is None:
        info.command.ClearField("value")
        info.command.shell = False
    if task.has_terminal:
        info.container.type, window = ContainerInfo.MESOS, info.container.tty_info.window_size
        window.rows, window.columns = 24, 80
        info.labels.labels.add(key=STDIN_LABEL, value=ATTACHABLE)
    if task.pipe:
        info.labels.labels.add(key=PIPED_LABEL)
    return info


def _process(given: Process, version: Version) -> TaskProcess:
    """Build a set-up step or sidecar. The agent adds the task's environment and mounts."""
    command = command_info(given.command or "unused", env=given.env)
    if given.command is None:
        command.ClearField("value")
        command.shell = False
    process = TaskProcess(name=given.name, command=command, kill_signal=given.kill_signal or "")
    process.before = given.before
    if given.timeout_s is not None:
        process.timeout.nanoseconds = round(given.timeout_s * 1e9)
    if given.image is not None:
        if (container := version.spec.task.container) is not None:
            process.image.CopyFrom(container.mesos.image)  # inherits force_pull
        process.image.type, process.image.docker.name = Image.DOCKER, given.image
        _add_login(process.image, version)
    return process


def _add_login(image: Image, version: Version) -> None:
    if version.registry_config:
        secret = image.docker.config
        secret.type, secret.value.data = Secret.VALUE, version.registry_config.encode()


def template_for(job: Job, want: Want) -> TaskInfo:
    """Build the TaskInfo template for the instances in `want`, with their scheduling labels.

    The labels, such as the priority, come from the job's newest definition, even if the tasks run
    an older version.
    """
    info, spec, run = template_of(want.version, job.name), job.spec, want.run
    labels = UnitLabels(job.name, priority=spec.priority, pausable=job.is_pausable(want.version))
    if job.type != BATCH:
        min_ready = max(1, job.instances - spec.update.unavailable)
        labels = labels._replace(service=job.name, min_ready=min_ready)
    elif run is not None and _is_one_unit(want.version.spec.task, is_pausable=labels.pausable):
        labels = labels._replace(gang=f"{job.task_prefix}{run.number}.{run.restarts}")
    if job.inherited:
        # The job has inherited the priority of a service that waits for it. Label the tasks with
        # that priority too. If running tasks ranked below waiting tasks, two such jobs would keep
        # preempting each other.
        labels = labels._replace(service=job.name, priority=job.inherited.priority, pausable=False)
    labels.add_to(info)
    if want.endpoints:
        info.templates.endpoints = want.endpoints
    if run is not None:
        pin(info.container, run.image_digest)
        if run.python:
            info.venv_versions.python = run.python
            info.venv_versions.packages.extend(run.packages)
        if run.submission is not None:
            info.labels.labels.add(key=SUBMISSION_LABEL, value=str(run.submission.number))
            _attach(info, run.submission)
        if run.submission is not None and (token := run.submission.token):
            info.command.environment.variables.append(secret_variable(TOKEN_VARIABLE, token))
    if spec.preemptible:
        info.revocation_cost = 0
    return info


def _is_one_unit(task: TaskSpec, *, is_pausable: bool) -> bool:
    """Return whether the master must treat all tasks of a run alike, as when it preempts them."""
    # Without the label, the master would extend the time limits of single members that lend CPUs.
    return task.gang is not None or (task.start_gang is not None and is_pausable)


def _attach(info: TaskInfo, submission: Submission) -> None:
    """Connect a task to the client that follows its submission, if there is one."""
    if submission.is_attached:
        info.labels.labels.add(key=FOLLOWED_LABEL)
    if submission.has_stdin:
        info.labels.labels.add(key=STDIN_LABEL)
    if submission.tty:
        if not info.HasField("container"):
            info.container.type = ContainerInfo.MESOS
        window = info.container.tty_info.window_size
        window.rows, window.columns = submission.tty


def fill_in(
    info: TaskInfo, version: Version, run: Run | None, attempt: Attempt, resources: Resources
) -> None:
    """Fill in `info`, a copy of the TaskInfo template, with the details of one attempt."""
    info.task_id.value, info.agent_id.value = attempt.task_id, attempt.agent_id
    if run is not None and run.submission is not None:
        index = f".{attempt.index}" if run.instances > 1 else ""
        info.name = run.submission.name[:_MAX_NAME] + index
    del info.resources[:]
    info.resources.extend(resources.to_proto())
    own, env = _instance_variables(version, run, attempt), dict(version.spec.task.env)
    of_run = {} if run is None else _run_variables(version, run, attempt)
    if version.spec.task.expands_variables:
        expansion.expand_commands(info, own | of_run)
        env = {name: expansion.expand(text, own | of_run) for name, text in env.items()}
    if version.spec.task.grid:
        parameters = grid.parameters_of(version.spec.task.grid, attempt.index)
        info.command.arguments[:] = [grid.fill(each, parameters) for each in info.command.arguments]
        if info.command.value:
            info.command.value = grid.fill(info.command.value, parameters)
        env = {name: grid.fill(text, parameters) for name, text in env.items()}
    for source, target in version.spec.task.links:
        _add_link(info.command, source, target)
    for name, value in (own | env | (run.env if run else {}) | of_run).items():
        if name not in version.secret_env:
            info.command.environment.variables.add(name=name, value=value)
    _add_ports(info, version.spec.task, attempt.ports)
    if version.spec.task.templates:
        info.templates.constants = _template_constants(version, run, attempt)
    if run is None:
        info.labels.labels.add(key=REVISION_LABEL, value=str(version.revision))
    if len(ports := version.spec.task.ports) > 1:
        pairs = (f"{port.name}={n}" for port, n in zip(ports, attempt.ports, strict=True))
        info.labels.labels.add(key=PORTS_LABEL, value=",".join(pairs))


def _add_link(command: CommandInfo, source: str, target: str) -> None:
    words = ["/bin/sh", "-c", command.value] if command.shell else list(command.arguments)
    command.arguments[:] = entry_scripts.with_link(source, target, words)
    command.shell, command.value = False, command.arguments[0]


def _place_of(run: Run, attempt: Attempt) -> Sequence[int]:
    """Return the index and the number of indices that a task sees."""
    return (run.submission and run.submission.place) or (attempt.index, run.instances)


def _template_constants(version: Version, run: Run | None, attempt: Attempt) -> str:
    ports = {port.name: n for port, n in zip(version.spec.task.ports, attempt.ports, strict=True)}
    index = attempt.index if run is None else _place_of(run, attempt)[0]
    return json.dumps(
        {"job": version.spec.name, "index": index, "host": attempt.host, "ports": ports}
    )


def _instance_variables(version: Version, run: Run | None, attempt: Attempt) -> dict[str, str]:
    task, numbers = version.spec.task, list(map(str, attempt.ports))
    env = compat_env.variables(version, run, attempt) | {
        "MESOS_PY_JOB": version.spec.name,
        "MESOS_PY_INSTANCE": str(attempt.index if run is None else _place_of(run, attempt)[0]),
        "HOST": attempt.host,
        # Python would otherwise hold back what it prints, and lose it when the task is stopped.
        "PYTHONUNBUFFERED": "1",
    }
    if numbers:
        env |= {"PORT": numbers[0], "PORTS": ",".join(numbers)}
    for position, (port, number) in enumerate(zip(task.ports, numbers, strict=True)):
        env[f"PORT{position}"] = env[port.variable] = number
    return env


def _run_variables(version: Version, run: Run, attempt: Attempt) -> dict[str, str]:
    earlier = run.restarts if version.spec.task.gang else attempt.failures + attempt.losses
    env = {
        "MESOS_PY_INSTANCES": str(_place_of(run, attempt)[1]),
        "MESOS_PY_RUN": str(run.number),
        "MESOS_PY_ATTEMPT": str(earlier),
    }
    if (submission := run.submission) is not None:
        restarts = run.restarts if version.spec.task.gang else submission.restarts(attempt.index)
        env |= {"MESOS_PY_SUBMISSION": str(submission.number), "MESOS_PY_RESTARTS": str(restarts)}
    if run.scheduled_s is not None:
        time = datetime.fromtimestamp(run.scheduled_s, UTC)
        env["MESOS_PY_SCHEDULED_TIME"] = f"{time:%Y-%m-%dT%H:%M:%SZ}"
    return env


def map_port(info: TaskInfo, host: int, inside: int, protocol: str) -> None:
    """Forward a host port to a bridged task."""
    container = info.container
    owner = container.docker if container.type == container.DOCKER else container.network_infos[0]
    owner.port_mappings.add(host_port=host, container_port=inside, protocol=protocol)


def _add_ports(info: TaskInfo, task: TaskSpec, numbers: list[int]) -> None:
    for position, (port, number) in enumerate(zip(task.ports, numbers, strict=True)):
        inside = port.container or number
        if task.bridged:
            for protocol in port.protocols:
                map_port(info, number, inside, protocol)
        # Use the container port, because the agent runs health checks inside the task's network.
        if task.health is not None and task.health.port == position:
            check = info.health_check
            (check.http if check.HasField("http") else check.tcp).port = inside
