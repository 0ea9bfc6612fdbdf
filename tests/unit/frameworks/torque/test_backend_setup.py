"""User text in slurm.conf and env.sh."""

import subprocess
from pathlib import Path

import pytest

from frameworks.torque.backend_setup import create_backend, environment_text
from frameworks.torque.options import TorqueOptions
from mesos_py import InvalidValue


@pytest.mark.parametrize("text", ["a b", "a\nProlog=/x", "a#", 'a"', "a\\", "a\x01"])
@pytest.mark.parametrize("name", ["user", "ip", "state_dir", "munge_socket"])
def test_text_that_slurm_would_read_as_syntax_is_refused(tmp_path, name, text):
    value = {"user": text, "ip": f"127.0.0.1{text}"}.get(name, tmp_path / text)
    with pytest.raises(InvalidValue) as caught:
        create_backend(TorqueOptions(master="h:1", **{"state_dir": tmp_path, name: value}))
    assert caught.value.field == "--" + name.replace("_", "-")


def test_slurm_environment_file_shell_quotes_the_config_path(tmp_path):
    directory = tmp_path / "$HOME;`true`&"
    options = TorqueOptions(master="h:1", state_dir=directory, munge_socket=Path("/m"))
    script = environment_text(create_backend(options)) + 'printf %s "$SLURM_CONF"'
    assert subprocess.check_output(["sh", "-c", script], text=True) == f"{directory}/slurm.conf"
