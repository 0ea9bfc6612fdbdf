import pytest
from click.testing import CliRunner

from frameworks.torque.cli import command
from mesos_py import InvalidValue


@pytest.fixture
def served(monkeypatch):
    """Record the options that the wrapper would have been started with."""
    seen = []
    monkeypatch.setattr(
        "frameworks.torque.lifecycle.serve", lambda options, ready: seen.append(options)
    )
    monkeypatch.setattr("mesos_py.telemetry.logs.setup", lambda *_: None)
    return seen


@pytest.mark.parametrize(
    ("words", "environment", "master"),
    [
        ((), {}, "127.0.0.1:5060"),
        ((), {"MESOS_PY_MASTER": "h:1"}, "h:1"),
        ((), {"MESOS_PY_MASTER": "h:1", "MESOS_PY_TORQUE_MASTER": "h:2"}, "h:2"),
        (("--master", "h:3"), {"MESOS_PY_MASTER": "h:1", "MESOS_PY_TORQUE_MASTER": "h:2"}, "h:3"),
    ],
)
def test_torque_cli_master_address_comes_from_the_option_then_environment_then_default(
    served, tmp_path, words, environment, master
):
    none = {"MESOS_PY_MASTER": None, "MESOS_PY_TORQUE_MASTER": None}
    argv = ["up", "--state-dir", str(tmp_path / "s"), *words]
    result = CliRunner().invoke(command, argv, env={**none, **environment})
    assert result.exception is None, result.output
    (options,) = served
    assert options.master == master


def test_job_memory_option_accepts_size_units(served, tmp_path):
    CliRunner().invoke(command, ["up", "--state-dir", str(tmp_path), "--job-mem", "2GB"])
    assert str(served[0].job_mem_mb) == "2048"


@pytest.mark.parametrize("words", [("--role", "a b"), ("--master", "zk://")])
def test_invalid_options_start_no_batch_server(served, tmp_path, words):
    result = CliRunner().invoke(command, ["up", "--state-dir", str(tmp_path), *words])
    assert isinstance(result.exception, InvalidValue)
    assert (result.exception.field, served) == (words[0], [])
