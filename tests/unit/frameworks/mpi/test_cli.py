"""Option parsing of `mesos-py mpi run`."""

from pathlib import Path
from typing import Any

import click
import pytest

from frameworks.mpi.cli import build_settings, command
from frameworks.mpi.cluster import Agent, rejection_reason
from mesos_py import Resources
from mesos_py.constraints import Host
from mesos_py.errors import InvalidValue


def settings(*words: str) -> Any:
    run = command.get_command(click.Context(command), "run")
    assert run is not None
    options = run.make_context("run", ["-n", "2", *words]).params
    return build_settings(options.pop("master") or "m:1", options)


def test_arguments_after_the_program_are_passed_to_the_program():
    made = settings("--ppn", "1", "/bin/ring", "-n", "9", "--file", "no")
    assert made.program == ("/bin/ring", "-n", "9", "--file", "no")
    assert (made.request.slots, made.request.per_agent, made.name) == (2, 1, "ring")


def test_env_option_sets_a_value_or_copies_it_from_the_environment(monkeypatch):
    monkeypatch.setenv("HERE", "there")
    made = settings("-e", "HERE", "-e", "A=b=c", "-e", "EMPTY=", "true")
    assert made.env == {"HERE": "there", "A": "b=c", "EMPTY": ""}


def test_file_option_keeps_the_symlink_name_not_the_target_name(tmp_path):
    (tmp_path / "real").write_text("x")
    (tmp_path / "link").symlink_to("real")
    made = settings("--file", str(tmp_path / "link"), "./link")
    assert [path.name for path in made.files] == ["link"]


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("./ring",), "PROGRAM: './ring': will not exist in the sandbox"),
        (("bin/ring",), "copy it with --file"),
        (("",), "PROGRAM"),
        (("--file", "/no/such", "ring"), "--file: '/no/such': does not exist or is not a file"),
        (("--file", "/etc", "ring"), "--file: '/etc': does not exist or is not a file"),
        (("-e", "1A=b", "true"), "--env"),
        (("-e", "NOT_IN_HERE", "true"), "is not set in the environment"),
        (("--advertise-ip", "host", "true"), "must be an IPv4 address"),
        (("--cpus", "0", "--mem", "0", "true"), "at least one of --cpus and --mem"),
        (("--cpus", "-1", "true"), "--cpus"),
        (("--uri", "", "true"), "--uri"),
        (("--priority", "1001", "true"), "--priority: 1001: must be an integer from -1000 to 1000"),
        (("--time-limit", "0s", "true"), "--time-limit"),
    ],
)
def test_invalid_option_value_is_rejected_with_an_explanation(words, expected):
    with pytest.raises(InvalidValue) as raised:
        settings(*words)
    assert expected in str(raised.value)


@pytest.mark.parametrize(
    ("words", "limit_s"),
    [("", None), ("--timeout 9s", 9), ("--time-limit 5s", 5), ("--timeout 3s --time-limit 5s", 3)],
)
def test_mpi_job_declares_the_shorter_of_its_timeout_and_time_limit(words, limit_s):
    assert settings(*words.split(), "true").limit_s == limit_s


def test_two_shipped_mpi_files_with_the_same_name_are_rejected(tmp_path):
    (tmp_path / "sub").mkdir()
    files = [tmp_path / "ring", tmp_path / "sub" / "ring"]
    for file in files:
        file.write_text("")
    with pytest.raises(InvalidValue, match="duplicates the file name ring"):
        settings("--file", str(files[0]), "--file", str(files[1]), "./ring")


def test_open_mpi_in_an_image_is_refused_unless_the_guard_is_off(monkeypatch):
    options = "--backend", "openmpi", "--image", "ring:1", "ring"
    with pytest.raises(InvalidValue, match="MESOS_PY_MPI_PEERS"):
        settings(*options)
    monkeypatch.setenv("MESOS_PY_MPI_PEERS", "*")
    assert settings(*options).container is not None


def test_relative_program_is_allowed_with_wdir_or_image():
    assert settings("--wdir", "/shared", "./ring").directory == "/shared"
    assert Path(settings("--image", "ring:1", "bin/ring").program[0]).name == "ring"


@pytest.mark.parametrize(
    ("attribute", "message"),
    [("hostname", "one 'hostname' have room for 1"), ("rack", "no agent has the attribute 'rack'")],
)
def test_job_is_rejected_if_no_value_of_its_attribute_can_hold_it(attribute, message):
    size = Resources.of(cpus=1, mem=128)
    agents = {name: Agent(name, name, "", 0, size, Host(name, {})) for name in "ab"}

    assert message in rejection_reason(settings("--same", attribute, "true").request, agents, [])
    assert not rejection_reason(settings("--prefer-same", attribute, "true").request, agents, [])
