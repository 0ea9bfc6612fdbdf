"""Build the `Plan` that tells a task's supervisor which programs to run."""

from __future__ import annotations

import signal
from collections.abc import Callable
from pathlib import Path
from typing import Final

from agent.containers.images.runtime import ImageRuntime
from agent.containers.supervisor.protocol import NAME_VARIABLE, Plan, Program
from agent.core.state.effects import ContainerSpec
from agent.core.tasks import sidecars
from agent.os_level.spawn import StartRequest
from mesos_py.model.images import has_image
from mesos_py.model.sidecars import MAIN
from mesos_py.model.stopping import DEFAULT_KILL_MODE, SIGNALS, grace_of, signal_name
from mesos_py.v1 import types_pb2 as pb

_DEFAULT_GRACE_S: Final = 10.0
# The default of --revocation-kill-grace. A supervisor is not told that a preemption cuts the grace.
_PREEMPTION_GRACE_S: Final = 30.0


def build_plan(
    spec: ContainerSpec,
    request_for: Callable[[ContainerSpec], StartRequest],
    images: ImageRuntime | None,
) -> Plan:
    """Build the `Plan` for a prepared container's set-up steps, sidecars and main command.

    `request_for` builds the request that would start a program as a host process.
    """

    def program(own: ContainerSpec, process: pb.TaskProcess) -> Program:
        name, request, pid_file, stop = process.name, request_for(own), "", process.kill_signal
        # Programs inherit the supervisor's cgroups and network.
        request.update({"enter": [], "namespaces": []})
        if images is not None and has_image(own.container):
            request = images.run_request(request, name)
            bundle = images.bundle_of(spec.container_id, name)
            pid_file = str(bundle.pid_file)
            # The STOPSIGNAL of the task's image is meant only for the main command.
            if name == MAIN or process.HasField("image"):
                stop = stop or bundle.stop_signal()
        request["env"][NAME_VARIABLE] = name
        return Program(
            name=name,
            request=request,
            stop_signal=SIGNALS[signal_name("kill_signal", stop)] if stop else signal.SIGTERM,
            kill_mode=(policy.stop.mode if name == MAIN else "") or DEFAULT_KILL_MODE,
            grace_s=min(grace_of(policy) or _DEFAULT_GRACE_S, _PREEMPTION_GRACE_S),
            timeout_s=process.timeout.nanoseconds / 1e9,
            pid_file=pid_file,
            before=process.before,
        )

    [task] = spec.holders
    assert isinstance(task, pb.TaskInfo)
    policy: pb.KillPolicy = task.kill_policy
    grace_s = grace_of(policy)
    return Plan(
        setup=[program(sidecars.spec_of(spec, each), each) for each in task.setup],
        sidecars=[program(sidecars.spec_of(spec, each), each) for each in task.sidecars],
        main=program(spec, pb.TaskProcess(name=MAIN)),
        grace_s=_DEFAULT_GRACE_S if grace_s is None else grace_s,
        cgroups=[str(Path(each).parent) for each in request_for(spec)["enter"]],
    )
