"""`mesos-py calendar`: refused options, and notes about reservations that will not work."""

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.v1.calendar_pb2 import Status
from mesos_py.v1.operator_pb2 import Call
from tests.unit.mesos_py.cli import fake_master as fake

CREATE = ("calendar", "create", "demo", "--role", "ml")
HOUR = ("--duration", "1h")


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("--hosts", "a", *HOUR, "--end", "+2h"), "but not both"),
        (HOUR, "--hosts, --resources or both"),
        (("--hosts", "a", "--duration", "0s"), "--duration: '0s': must put the end after"),
        (("--hosts", "a", "--start", "2020-01-01T00:00", "--end", "+1h"), "is in the past"),
        (("--hosts", "a", "--start", "+2h", "--end", "+1h"), "must put the end after the start"),
        (("--hosts", "a", "--end", "soon"), "--end: 'soon'"),
        (("--resources", "cpus:x", *HOUR), "--resources"),
        (("--resources", "cpus:1", "--count", "0", *HOUR), "--count"),
        (("--resources", "cpus:1", "--attribute", "rack", *HOUR), "must be NAME:VALUE"),
    ],
)
def test_invalid_options_are_refused(master, cli, words, expected):
    ended = cli(*CREATE, *words)
    assert (ended.code, expected in ended.err) == (2, True), ended.err


def test_error_of_the_master_names_the_option(master, cli):
    master.failure = InvalidValue("hosts", "a", "is named twice")
    assert "--hosts: 'a': is named twice" in cli(*CREATE, "--hosts", "a,a", *HOUR).err


def test_whole_host_with_gpus_gets_a_note(master, cli):
    master.agents += [fake.agent(0), fake.agent(1)]
    master.agents[1].total_resources.add(name="gpus", scalar={"value": 4})
    assert cli(*CREATE, "--hosts", "host0", *HOUR).err == ""
    assert "hosts with GPUs (host1)" in cli(*CREATE, "--hosts", "host0,host1", *HOUR).err


@pytest.mark.parametrize(
    "command",
    ["roles set web --agents host0", "maintenance schedule --machine host0", "drain host0"],
)
def test_command_that_makes_a_reservation_short_says_so(master, cli, command):
    def change(call):
        if not Call.Type.Name(call.type).startswith(("GET_", "CHECK_")):
            master.reservations[0].MergeFrom(Status(missing=1, problems=["host0 is taken"]))

    master.agents.append(fake.agent(0))
    master.before_call = change
    master.reservations = [
        Status(reservation={"name": "demo", "hosts": ["host0"]}),
        Status(reservation={"name": "old", "hosts": ["gone"]}, missing=1),
    ]
    ended = cli(*command.split())
    note = "note: advance reservation 'demo' is now short by 1 of 1: host0 is taken\n"
    report = "the dedicated agents of 'web' changed from none to host0\n" * ("roles" in command)
    assert (ended.code, ended.err) == (0, report + note)


def test_reservation_without_a_duration_has_no_end(master, cli):
    master.agents.append(fake.agent(0))
    assert cli(*CREATE, "--hosts", "host0").out.endswith(" until it is deleted\n")
    master.reservations = [Status(reservation={"name": "demo", "hosts": ["host0"]})]
    assert "no end" in cli("calendar", "list").out
