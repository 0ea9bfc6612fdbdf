"""Errors of the secret options and builders, which must not reveal the value."""

import pytest

from mesos_py import command_info
from mesos_py.base.users import default_user
from mesos_py.builders.secrets import secret_volume
from mesos_py.errors import InvalidValue
from tests.kit.projects import write


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("--secret-env NAME=hunter2", "takes only a name"),
        ("--secret-env MESOS_PY_TEST_UNSET", "is not set"),
        ("--secret-env TOKEN -e TOKEN=a", "also given with --env"),
        ("--secret-file key", "must be DEST=LOCALFILE"),
        ("--secret-file /key=/dev/null", "requires --image"),
        ("--secret-file key=/", "cannot be read"),
        ("--secret-file key=/dev/zero", "is too large"),
        ("--secret-file ../key=/dev/null", "key"),
    ],
)
def test_invalid_secret_option_is_refused_without_its_value(refusal, monkeypatch, line, reason):
    monkeypatch.setenv("TOKEN", "hunter2")
    error = refusal(f"{line} true")
    assert error.startswith(f"{line.split()[0]}: ")
    assert reason in error
    assert "hunter2" not in error


def test_secret_options_reach_the_task_as_secrets(task, monkeypatch, tmp_path):
    monkeypatch.setenv("TOKEN", "hunter2")
    (tmp_path / "key").write_bytes(b"\xff\0")
    made = task("--secret-env TOKEN --secret-file keys/k=key true")

    [token] = (each for each in made.command.environment.variables if each.name == "TOKEN")
    [volume] = made.container.volumes
    assert (token.value, token.secret.value.data) == ("", b"hunter2")
    assert (volume.container_path, volume.source.secret.value.data) == ("keys/k", b"\xff\0")


@pytest.mark.parametrize(
    ("build", "reason"),
    [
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


def end_and_delete(world, number):
    world.finish(number)
    world.delete(job := world.get(number)["job"])
    world.until(lambda: job not in world.shell.core.state.jobs)


def test_rerun_reads_expired_secrets_from_the_same_places(run, cli, world, monkeypatch, tmp_path):
    monkeypatch.setenv("LOGNAME", "ann")
    monkeypatch.setenv("TOKEN", "old")
    write(tmp_path, {"key": "own", "elsewhere/key": "unrelated"})
    run("--secret-env TOKEN --secret-file k=key run_s=1")
    end_and_delete(world, 1)
    monkeypatch.chdir("elsewhere")
    monkeypatch.setenv("TOKEN", "new")
    assert cli("job", "rerun", "1").out == "2\n"
    world.finish(2)
    [task] = world.tasks_of(2)
    assert task.env["TOKEN"] == "new"
    assert task.info.container.volumes[0].source.secret.value.data == b"own"


@pytest.mark.parametrize(("user", "source"), [({"user": "other"}, "/key"), ({}, "key")])
def test_rerun_reads_no_file_for_another_user_or_by_a_relative_path(cli, world, user, source):
    body = {"secrets": {"files": {"k": "eA=="}}, "defaults": {"user": default_user()}}
    end_and_delete(world, world.submit(body=body, secret_files={"k": source}, **user))
    assert "are no longer stored" in cli("job", "rerun", "1").err
    assert world.listed() == [1]
