"""Remove secret values from messages before they are stored for listings. No I/O."""

from __future__ import annotations

from mesos_py.v1 import types_pb2 as pb


def redact(message: pb.TaskInfo | pb.Task | pb.ExecutorInfo) -> None:
    """Clear the data of all secrets in place. Their names and paths remain."""
    if message.HasField("container"):
        _redact_image(message.container.mesos.image)
        for volume in message.container.volumes:
            _redact_image(volume.image)
            if volume.source.HasField("secret"):
                volume.source.secret.ClearField("value")
    if not isinstance(message, pb.Task):
        _redact_command(message.command)
    if not isinstance(message, pb.ExecutorInfo):
        _redact_command(message.health_check.command)
    if isinstance(message, pb.TaskInfo):
        _redact_command(message.check.command.command)
        for each in (*message.setup, *message.sidecars):
            _redact_command(each.command)
            _redact_image(each.image)
        if message.HasField("executor"):
            redact(message.executor)


def redacted[M: (pb.TaskInfo, pb.Task, pb.ExecutorInfo)](message: M) -> M:
    """Return a copy of the message without the data of its secrets."""
    copy = type(message)()
    copy.CopyFrom(message)
    redact(copy)
    return copy


def _redact_image(image: pb.Image) -> None:
    if image.docker.HasField("config"):
        image.docker.config.ClearField("value")


def _redact_command(command: pb.CommandInfo) -> None:
    for variable in command.environment.variables:
        if variable.HasField("secret"):
            variable.secret.ClearField("value")
