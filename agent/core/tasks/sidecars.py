"""Derive what a set-up step or sidecar runs from the `ContainerSpec` of its task."""

from __future__ import annotations

from dataclasses import replace

from agent.core.state.effects import ContainerSpec
from agent.core.tasks.environment import command_variables
from agent.core.tasks.launch import argv_of
from mesos_py.model.images import has_image
from mesos_py.v1 import types_pb2 as pb


def processes_in(spec: ContainerSpec) -> list[pb.TaskProcess]:
    """Return a container's set-up steps and sidecars."""
    task = next(iter(spec.holders), None)
    return [*task.setup, *task.sidecars] if isinstance(task, pb.TaskInfo) else []


def uses_images(spec: ContainerSpec) -> bool:
    """Return whether the main command, a step or a sidecar runs in an image."""
    return has_image(spec.container) or any(each.HasField("image") for each in processes_in(spec))


def spec_of(spec: ContainerSpec, process: pb.TaskProcess) -> ContainerSpec:
    """Copy a task's spec, using the command, variables and image of a set-up step or sidecar."""
    variables = command_variables(process.command)
    container = pb.ContainerInfo(type=pb.ContainerInfo.MESOS)
    container.MergeFrom(spec.container or pb.ContainerInfo())
    # Drop the Docker parameters that apply only to the main command or to its image.
    dropped = {"entrypoint"}
    if process.HasField("image"):
        dropped |= {"workdir", "w"}
        container.mesos.image.CopyFrom(process.image)
        container.ClearField("image_digest")
    for each in list(container.docker.parameters):
        option = each.key.lstrip("-")
        is_replaced = option in ("env", "e") and each.value.partition("=")[0] in variables
        if option in dropped or is_replaced:
            container.docker.parameters.remove(each)
    executable, argv = argv_of(process.command, image=has_image(container))
    return replace(
        spec,
        executable=executable,
        argv=argv,
        command=process.command,
        command_environment=spec.command_environment | variables,
        container=container,
    )
