"""Errors of the secret options and builders, which must not reveal the value."""

import pytest

from mesos_py import command_info
from mesos_py.builders.secrets import secret_volume
from mesos_py.cli.running.secret_options import variable_of, volume_of
from mesos_py.errors import InvalidValue


@pytest.mark.parametrize(
    ("build", "reason"),
    [
        (lambda: variable_of("NAME=hunter2"), "takes only a name"),
        (lambda: variable_of("MESOS_PY_TEST_UNSET"), "is not set"),
        (lambda: volume_of("key", in_image=False), "must be DEST=LOCALFILE"),
        (lambda: volume_of("/key=/dev/null", in_image=False), "requires --image"),
        (lambda: volume_of("key=/", in_image=False), "cannot be read"),
        (lambda: volume_of("key=/dev/zero", in_image=False), "is larger than"),
        (lambda: command_info("true", secret_env={"A": "hunter2\0"}), "without NUL"),
        (lambda: command_info("true", secret_env={"A": "hunter2\udc80"}), "must be UTF-8"),
        (lambda: command_info("true", env={"A": ""}, secret_env={"A": "hunter2"}), "also in env"),
        (lambda: secret_volume("key", ["hunter2"]), "must be bytes or a string"),
    ],
)
def test_secret_errors_give_a_reason_without_revealing_the_value(build, reason):
    with pytest.raises(InvalidValue, match=reason) as caught:
        build()
    assert "hunter2" not in repr(caught.value)
