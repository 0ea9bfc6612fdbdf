"""Subcommand options, both mesos-py's and Hadoop's in any order, and the tracker's flags."""

import subprocess
import sys

import click
import pytest
from click.testing import CliRunner

from frameworks.mapreduce.cli import command
from frameworks.mapreduce.cli.flags import ENV_PREFIX, TrackerFlags, options_of
from frameworks.mapreduce.cli.run import split_args
from mesos_py import Resources
from mesos_py.config.flags import load
from mesos_py.errors import InvalidValue


def test_split_args_separates_double_dash_options_from_hadoop_options():
    words = "-input in --local 2 -mapper cat --quiet -output out --tracker=http://t:1"
    ours, hadoops = split_args(words.split())
    assert ours == ["--local", "2", "--quiet", "--tracker=http://t:1"]
    assert hadoops == ["-input", "in", "-mapper", "cat", "-output", "out"]


def test_double_dash_argument_after_a_hadoop_option_is_its_value():
    ours, hadoops = split_args(["-cmdenv", "--local=1", "-mapper", "--quiet"])
    assert ours == []
    assert hadoops == ["-cmdenv", "--local=1", "-mapper", "--quiet"]


def test_hadoop_options_are_not_mistaken_for_short_options():
    assert split_args(["-archives", "a", "-help"]) == ([], ["-archives", "a", "-help"])


def run(*words):
    return CliRunner().invoke(command, list(words))


def test_run_help_lists_native_and_hadoop_options():
    found = run("run", "--help")
    assert found.exit_code == 0
    assert "--local" in found.output
    assert "-numReduceTasks N" in found.output


def test_info_option_lists_job_properties():
    found = run("run", "-info")
    assert found.exit_code == 0
    assert "mapreduce.map.maxattempts" in found.output


@pytest.mark.parametrize(
    "words",
    [
        ["-maper", "x"],
        ["-input", "i", "-output", "o", "-mapper", "cat", "--local", "1", "--master", "m:1"],
        ["-input", "i", "-output", "o", "-mapper", "cat", "--local", "1", "-background"],
    ],
)
def test_invalid_mapreduce_run_options_are_rejected_before_anything_runs(words):
    found = run("run", *words)
    assert isinstance(found.exception, InvalidValue)


def test_unknown_subcommand_suggests_the_closest_match():
    found = run("statu")
    assert found.exit_code == 2
    assert "did you mean 'status'?" in found.output


def test_every_sub_command_loads_and_has_help():
    names = command.list_commands(click.Context(command))
    assert "run" in names
    for name in names:
        found = run(name, "--help")
        assert found.exit_code == 0, (name, found.output, found.exception)


# ---- Flags of the tracker ------------------------------------------------------------------


def flags(**given):
    return load(TrackerFlags, ENV_PREFIX, command_line={"master": "m:1", "state": "/s", **given})


def test_tracker_flags_are_converted_to_tracker_options():
    found = options_of(flags(order="fifo", worker_resources="cpus:0.5;mem:64", idle="2m"))
    assert (found.master, found.state, found.order) == ("m:1", "/s", "fifo")
    assert found.worker_needs == Resources.of(cpus=0.5, mem=64)
    assert found.idle_s == 120.0
    assert found.worker_python == sys.executable


@pytest.mark.parametrize(
    "given",
    [
        {"order": "random"},
        {"worker_resources": "cpus:1"},
        {"worker_resources": "lots"},
        {"max_workers": "0"},
        {"min_slots": "-1"},
        {"state": ""},
    ],
)
def test_invalid_tracker_flag_is_rejected_by_name(given):
    with pytest.raises(InvalidValue) as caught:
        flags(**given)
    assert caught.value.field == next(iter(given)).replace("_", "-")


def test_too_many_tracker_min_slots_are_rejected():
    with pytest.raises(InvalidValue) as caught:
        options_of(flags(min_slots="1000001"))
    assert (caught.value.field, caught.value.value) == ("--min-slots", 1000001)


def test_relative_worker_python_path_is_rejected():
    with pytest.raises(InvalidValue) as caught:
        options_of(flags(worker_python="bin/python"))
    assert caught.value.field == "--worker-python"


def test_missing_mapreduce_extra_gives_an_install_hint():
    # None in sys.modules makes the import fail.
    script = "import sys; sys.modules['msgspec'] = None; from mesos_py.cli.main import main; main()"
    ended = subprocess.run(
        [sys.executable, "-c", script, "mapreduce", "run"], capture_output=True, text=True
    )
    assert ended.returncode == 1
    assert "msgspec is not installed: pip install 'mesos-py[mapreduce]'" in ended.stderr


def test_local_run_warns_that_cluster_properties_have_no_effect():
    words = "run --local 1 -D mesos.slots=2 -input missing -output o -mapper cat"
    assert "mesos.slots has no effect with --local" in run(*words.split()).stderr
