"""`mesos-py maintenance`: schedules from options and files, machine down and up, status."""

import json

import pytest

from mesos_py.cli.commands.maintenance import windows
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.model.drains import NO_DEADLINE_NS
from mesos_py.v1 import operator_pb2 as pb
from mesos_py.v1.maintenance_pb2 import ClusterStatus, InverseOfferStatus, Schedule
from mesos_py.v1.types_pb2 import FrameworkID, MachineID, TimeInfo
from tests.kit.master.operators import machine, window
from tests.unit.mesos_py.cli import fake_master as fake

pytestmark = pytest.mark.long


@pytest.fixture
def planned(master):
    """Return a master whose schedule has web1 (by hostname) and two db1 entries (by hostname and
    IP).
    """
    both = machine("db1", "10.0.0.1")
    master.schedule = Schedule(
        windows=[window("web1", start_s=100), window(both, machine("db1", "10.0.0.2"), start_s=200)]
    )
    return master


def entries(schedule: Schedule) -> list[list[str]]:
    return [[windows.text_of(each) for each in one.machine_ids] for one in schedule.windows]


# ---- schedule --------------------------------------------------------------------------------


def test_machine_is_added_to_the_maintenance_schedule(planned, cli):
    ended = cli(
        "maintenance",
        "schedule",
        "--machine",
        "a",
        "--machine",
        "10.0.0.9",
        "--start",
        "2033-05-18T03:33:20+00:00",
        "--duration",
        "2h",
    )
    assert (ended.code, ended.out) == (0, "scheduled a, 10.0.0.9\n")
    assert entries(planned.schedule)[:2] == [["web1"], ["db1,10.0.0.1", "db1,10.0.0.2"]]
    added = planned.schedule.windows[2]
    assert list(added.machine_ids) == [MachineID(hostname="a"), MachineID(ip="10.0.0.9")]
    assert added.unavailability.start.nanoseconds == 2_000_000_000 * 10**9
    assert added.unavailability.duration.nanoseconds == 7200 * 10**9


@pytest.mark.parametrize(
    ("words", "note"),
    [
        ("--machine typo", "note: no agent is known as typo (it may register later)\n"),
        ("--machine host0 --start 2020-01-01T00:00 --duration 1h", "host0 has already ended"),
        ("--machine HOST0 --machine 10.0.0.9 --start 2020-01-01T00:00", ""),
    ],
)
def test_likely_mistake_is_scheduled_with_a_note_that_status_repeats(master, cli, words, note):
    master.agents.append(fake.agent(0))
    ended = cli("maintenance", "schedule", *words.split())
    assert (ended.code, note in ended.err, bool(ended.err)) == (0, True, bool(note))
    assert cli("maintenance", "status").err == ended.err


def test_rescheduling_a_machine_moves_it_to_the_new_window(planned, cli):
    assert cli("maintenance", "schedule", "--machine", "WEB1").code == 0
    assert entries(planned.schedule) == [["db1,10.0.0.1", "db1,10.0.0.2"], ["WEB1"]]
    assert not planned.schedule.windows[1].unavailability.HasField("duration")


def test_maintenance_schedule_without_arguments_prints_json_that_can_be_reloaded(
    planned, cli, tmp_path
):
    before = Schedule.FromString(planned.schedule.SerializeToString())
    printed = cli("maintenance", "schedule").out
    first = json.loads(printed)["windows"][0]
    assert first["machine_ids"] == [{"hostname": "web1"}]
    planned.schedule = Schedule()
    file = tmp_path / "schedule.json"
    file.write_text(printed)
    ended = cli("maintenance", "schedule", str(file))
    assert (ended.code, ended.out) == (0, "scheduled 3 machines\n")
    assert planned.schedule == before


def test_maintenance_schedule_file_in_mesos_format_is_accepted(master, cli, tmp_path):
    file = tmp_path / "schedule.json"
    file.write_text(
        '{"windows": [{"machine_ids": [{"hostname": "m1", "ip": "10.0.0.1"}],'
        ' "unavailability": {"start": {"nanoseconds": 1443830400000000000},'
        ' "duration": {"nanoseconds": 3600000000000}}}]}'
    )
    assert cli("maintenance", "schedule", str(file)).code == 0
    assert entries(master.schedule) == [["m1,10.0.0.1"]]
    assert master.schedule.windows[0].unavailability.duration.nanoseconds == 3600 * 10**9


@pytest.mark.parametrize("text", ["", "[]", '{"windows": 3}', '{"window": []}', "\xff"])
def test_invalid_maintenance_schedule_file_is_rejected_and_changes_nothing(
    planned, cli, tmp_path, text
):
    file = tmp_path / "schedule.json"
    file.write_bytes(text.encode("latin-1"))
    ended = cli("maintenance", "schedule", str(file))
    assert ended.code == 2
    assert ended.err.startswith("mesos-py: error: schedule: 'the file': is invalid: ")
    assert len(planned.schedule.windows) == 2


@pytest.mark.parametrize(
    ("args", "error"),
    [
        (["--start", "now"], "machine: '': must be given with --start and --duration"),
        (["--machine", "a", "--start", "soon"], "start: 'soon': must be +DURATION from now"),
        (["--machine", "a,b"], "machine: 'a,b': 'b' is not a valid IP address"),
        (["--machine", ","], "machine: ',': must be a host name"),
        (["-", "--machine", "a"], "machine: 'a': cannot be given together with a file"),
    ],
)
def test_invalid_maintenance_schedule_options_exit_with_a_usage_error(planned, cli, args, error):
    ended = cli("maintenance", "schedule", *args)
    assert ended.code == 2
    assert error in ended.err


@pytest.mark.parametrize(
    ("text", "moment"),
    [(None, 1000), ("now", 1000), ("+90s", 1090), ("+1h30m", 6400), ("1970-01-01T00:00Z", 0)],
)
def test_maintenance_start_time_accepts_now_offsets_and_iso_timestamps(text, moment):
    assert windows.when(text, 1000.0) == moment


def test_start_time_without_a_zone_parses_and_a_bad_offset_is_rejected():
    assert windows.when("2026-03-01T22:00", 0.0) > 0
    with pytest.raises(InvalidValue):
        windows.when("+soon", 0.0)


# ---- cancel, start, stop ---------------------------------------------------------------------


def test_maintenance_cancel_removes_machines_from_the_schedule(planned, cli):
    ended = cli("maintenance", "cancel", "web1", "10.0.0.2")
    assert (ended.code, ended.out) == (0, "cancelled web1, 10.0.0.2\n")
    assert entries(planned.schedule) == [["db1,10.0.0.1"]]


@pytest.mark.parametrize(("word", "expected"), [("start", "down"), ("stop", "up")])
def test_maintenance_start_and_stop_send_the_machine_ids_from_the_schedule(
    planned, cli, word, expected
):
    ended = cli("maintenance", word, "WEB1", "10.0.0.1")
    assert (ended.code, ended.out) == (0, f"{expected}: WEB1, 10.0.0.1\n")
    order = planned.calls[-1]
    assert pb.Call.Type.Name(order.type) == f"{word.upper()}_MAINTENANCE"
    named = getattr(order, f"{word}_maintenance").machines
    assert list(named) == [machine("web1"), machine("db1", "10.0.0.1")]


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("db1", "machine 'db1' has 2 matches: db1,10.0.0.1 db1,10.0.0.2"),
        ("web2", "machine 'web2': is not in the maintenance schedule"),
        ("web1,10.0.0.1", "is not in the maintenance schedule"),
    ],
)
def test_maintenance_rejects_an_ambiguous_or_unscheduled_machine(planned, cli, text, error):
    ended = cli("maintenance", "start", text)
    assert ended.code == 1
    assert error in ended.err
    assert planned.calls[-1].type == pb.Call.GET_MAINTENANCE_SCHEDULE


@pytest.mark.parametrize(("words", "drains"), [("", True), ("--force", False)])
def test_maintenance_start_first_drains_all_named_agents_if_one_is_busy(master, cli, words, drains):
    master.schedule = Schedule(windows=[window("host0", "host1")])
    master.agents += [fake.agent(n, service_instances=count) for n, count in enumerate((1, 0, 1))]

    def move(call):
        if call.type == pb.Call.GET_AGENTS and master.agents[0].HasField("drain_info"):
            master.agents[0].service_instances = 0

    master.before_call = move
    assert cli("maintenance", "start", "host0", "host1", *words.split()).code == 0
    assert [each.HasField("drain_info") for each in master.agents] == [drains, drains, False]
    assert master.calls[-1].type == pb.Call.START_MAINTENANCE


def test_maintenance_start_waits_for_a_busy_agent_that_disconnects(master, cli):
    master.schedule = Schedule(windows=[window("host0")])
    master.agents.append(agent := fake.agent(0, running_tasks=1))
    states = ["disconnected", "connected"]

    def restart(call):
        if call.type == pb.Call.GET_AGENTS and agent.HasField("drain_info"):
            agent.drain_info.deadline.nanoseconds = NO_DEADLINE_NS
            agent.state, agent.running_tasks = states.pop(0), 0

    master.before_call = restart
    ended = cli("maintenance", "start", "host0")
    assert (ended.code, "an agent is disconnected and may still run" in ended.err) == (0, True)


def test_maintenance_start_refuses_to_kill_for_a_caller_who_may_not_drain(master, cli):
    master.schedule = Schedule(windows=[window("host0")])
    master.agents.append(fake.agent(0, service_instances=1))

    def deny(call):
        master.failure = Forbidden("no") if call.type == pb.Call.DRAIN_AGENT else None

    master.before_call = deny
    ended = cli("maintenance", "start", "host0")
    assert (ended.code != 0, "or kill them with --force" in ended.err) == (True, True)
    assert master.calls[-1].type == pb.Call.DRAIN_AGENT
    assert cli("maintenance", "start", "host0", "--force").code == 0


# ---- status ----------------------------------------------------------------------------------


def test_maintenance_status_shows_windows_and_inverse_offer_responses(planned, cli):
    planned.schedule.windows[0].unavailability.duration.nanoseconds = 7200 * 10**9
    answers = [
        InverseOfferStatus(
            status=each,
            framework_id=FrameworkID(value=name),
            timestamp=TimeInfo(nanoseconds=5 * 10**9),
        )
        for name, each in (
            ("f1", InverseOfferStatus.ACCEPT),
            ("f2", InverseOfferStatus.DECLINE),
            ("f3", InverseOfferStatus.UNKNOWN),
        )
    ]
    planned.maintenance = ClusterStatus(
        draining_machines=[
            ClusterStatus.DrainingMachine(id=machine("web1"), statuses=answers),
            ClusterStatus.DrainingMachine(id=machine("db1", "10.0.0.1")),
        ],
        down_machines=[machine("db1", "10.0.0.2")],
    )
    first, _, last = cli("maintenance", "status", "--json").json
    assert (first["machine"], first["state"], first["start"]) == ("web1", "draining", 100.0)
    assert first["duration"] == 7200.0
    assert first["answers"] == [
        {"framework_id": "f1", "answer": "leaves", "time": 5.0},
        {"framework_id": "f2", "answer": "stays", "time": 5.0},
        {"framework_id": "f3", "answer": "has not answered", "time": 5.0},
    ]
    assert (last["machine"], last["state"], last["ip"]) == ("db1,10.0.0.2", "down", "10.0.0.2")
    assert last["duration"] is None
    shown = cli("maintenance", "status").out.splitlines()
    assert "f1 leaves, f2 stays, f3 has not answered" in shown[1]
    assert "2h" in shown[1]


def test_maintenance_status_reports_an_empty_schedule_on_stderr(master, cli):
    ended = cli("maintenance", "status")
    assert (ended.code, ended.out, ended.err) == (0, "", "nothing is scheduled\n")


@pytest.mark.parametrize("start", ["2300-01-01", "1600-01-01", "0001-01-01", "+9223372036s"])
def test_maintenance_start_outside_64_bit_nanoseconds_is_invalid(planned, cli, start):
    ended = cli("maintenance", "schedule", "--machine", "m", "--start", start)
    assert ended.code == 2
    assert start in ended.err


def test_maintenance_schedule_file_is_decoded_and_validated():
    schedule = Schedule(windows=[windows.window_of([machine("m")], 0, 0)])
    assert windows.from_json(windows.to_json(schedule).encode("utf-8-sig")) == schedule
    with pytest.raises(InvalidValue, match="nested"):
        windows.from_json(b"[" * 5000 + b"]" * 5000)
    with pytest.raises(InvalidValue, match=r"start\.nanoseconds"):
        windows.from_json(b'{"windows": [{"unavailability": {"start": {}}}]}')


def test_schedule_file_skips_unknown_members_with_a_warning_but_rejects_misspellings():
    def parse(member):
        warnings = []
        text = '{"windows": [{"unavailability": {"start": {"nanoseconds": 1}, "NAME": {}}}]}'
        assert windows.from_json(text.replace("NAME", member).encode(), warnings.append).windows
        return warnings

    assert parse("note") == ["schedule: ignoring the unknown member 'windows.unavailability.note'"]
    with pytest.raises(InvalidValue, match="did you mean 'duration'"):
        parse("duraton")
    with pytest.raises(InvalidValue, match='no "windows"'):
        windows.from_json(b'{"schedule": {}}')
