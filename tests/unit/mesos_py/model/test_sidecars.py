"""The rules for tasks with set-up steps, sidecars and templates."""

import pytest

from mesos_py.builders.tasks import command_info
from mesos_py.errors import InvalidValue
from mesos_py.model.sidecars import check_processes
from mesos_py.model.task_features import check_features
from mesos_py.security.redaction import redacted
from mesos_py.v1 import types_pb2 as pb


@pytest.mark.parametrize("fields", [{"setup": [{}]}, {"sidecars": [{}]}, {"templates": {}}])
def test_new_fields_need_a_command_task(fields):
    check_features(pb.TaskInfo(**fields))
    with pytest.raises(InvalidValue, match="needs a command task"):
        check_features(pb.TaskInfo(executor={}, **fields))


@pytest.mark.parametrize(
    ("sidecar", "container", "field"),
    [
        ({"command": {"user": "root"}}, None, "sidecars[0].command.user"),
        ({"command": {"uris": [{}]}}, None, "sidecars[0].command.uris"),
        ({"timeout": {"nanoseconds": 1}}, None, "sidecars[0].timeout"),
        ({"kill_signal": "STOP"}, None, "sidecars[0].kill_signal"),
        ({}, {"type": "DOCKER"}, "container.type"),
        ({}, {"tty_info": {}}, "container.tty_info"),
    ],
)
def test_setting_that_cannot_apply_is_refused(sidecar, container, field):
    with pytest.raises(InvalidValue) as raised:
        check_processes(pb.TaskInfo(sidecars=[{"name": "a", **sidecar}], container=container))

    assert raised.value.field == field


def test_secrets_of_steps_and_sidecars_are_redacted():
    process = pb.TaskProcess(command=command_info("true", secret_env={"A": "hunter2"}))
    process.image.docker.config.value.data = b"hunter2"

    assert "hunter2" not in str(redacted(pb.TaskInfo(setup=[process], sidecars=[process])))
