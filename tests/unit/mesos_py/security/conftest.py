import pytest

from mesos_py.cli.main import run


@pytest.fixture
def security(tmp_path, capsys):
    """Run `mesos-py security` on the new directory `s`, and return the exit code and output."""

    def command(name, *args):
        code = run(["security", name, str(tmp_path / "s"), *args])
        captured = capsys.readouterr()
        return code, captured.out + captured.err

    assert command("init", "--host", "m1", "10.0.0.1")[0] == 0
    return command
