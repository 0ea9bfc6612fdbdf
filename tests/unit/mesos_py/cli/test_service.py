"""The drain, deactivate, reactivate and gone commands, and the agent states in listings."""

import time
from typing import Any

import pytest

from mesos_py.cli.commands.maintenance import drain
from mesos_py.errors import Conflict, Unavailable
from mesos_py.model.drains import NO_DEADLINE_NS
from mesos_py.v1 import operator_pb2 as pb
from mesos_py.v1 import types_pb2
from tests.unit.mesos_py.cli import fake_master as fake

pytestmark = pytest.mark.long

A0 = f"{fake.CLUSTER}-S0"
DRAINING = types_pb2.DrainInfo(state=types_pb2.DRAINING)
DRAINED = types_pb2.DrainInfo(state=types_pb2.DRAINED)


@pytest.fixture
def agent(master):
    """Return the only agent, on host0."""
    master.agents.append(fake.agent(0))
    return master.agents[0]


@pytest.fixture
def looks(monkeypatch, master):
    """Replace sleeps with a list of steps, one of which runs between polls of the agent."""
    steps: list[Any] = []

    class Time:
        now = 0.0

        def monotonic(self):
            return self.now

        time = monotonic

        def sleep(self, seconds):
            self.now += seconds
            if steps:
                steps.pop(0)()

    monkeypatch.setattr(drain, "time", Time())
    return steps


# ---- drain -----------------------------------------------------------------------------------


def test_drain_sends_the_full_agent_id_without_optional_fields(master, agent, cli):
    ended = cli("drain", "host0")
    assert (ended.code, ended.out) == (0, f"draining agent {A0} (host0)\n")
    order = master.calls[-1]
    assert order.type == pb.Call.DRAIN_AGENT
    assert order.drain_agent.agent_id.value == A0
    assert not order.drain_agent.HasField("max_grace_period")
    assert not order.drain_agent.mark_gone


def test_drain_sends_the_grace_period_and_mark_gone(master, agent, cli):
    assert cli("drain", "S0", "--grace", "1500ms", "--mark-gone").code == 0
    order = master.calls[-1].drain_agent
    assert (order.max_grace_period.seconds, order.max_grace_period.nanos) == (1, 500_000_000)
    assert order.mark_gone


def test_drain_has_no_deadline_by_default(master, agent, cli):
    assert cli("drain", "host0").code == 0
    order = master.calls[-1].drain_agent
    assert (order.no_deadline, order.HasField("deadline")) == (True, False)


@pytest.mark.parametrize(
    ("words", "minutes"),
    [("--grace 1m", 60), ("--deadline 2h", 120), ("--force", 0), ("--no-deadline", None)],
)
def test_repeated_drain_changes_only_the_given_options(master, agent, cli, words, minutes):
    agent.evacuating, agent.drain_info.config.mark_gone = True, True
    agent.drain_info.state = types_pb2.DRAINING
    agent.drain_info.deadline.nanoseconds = time.time_ns() + 3600 * 10**9
    assert cli("drain", "host0").code == 0
    assert not master.calls[-1].check_drain.HasField("deadline_seconds")
    assert pb.Call.DRAIN_AGENT not in {call.type for call in master.calls}

    assert cli("drain", "host0", *words.split()).code == 0

    order = master.calls[-1].drain_agent
    sent = None if order.no_deadline else round(order.deadline.seconds / 60)
    assert (sent, order.mark_gone) == (minutes, True)


@pytest.mark.parametrize(("words", "seconds"), [("--deadline 2m", 120), ("--force", 0)])
def test_drain_sends_its_deadline(master, agent, cli, words, seconds):
    agent.service_instances = 0
    assert cli("drain", "host0", *words.split()).code == 0
    order = master.calls[-1].drain_agent
    assert (order.HasField("deadline"), order.deadline.seconds) == (True, seconds)


def test_dry_run_prints_the_masters_lines_and_drains_nothing(master, agent, cli):
    master.drain_lines = ["the drain moves 1 task", "the drain stops 2 tasks"]
    ended = cli("drain", "host0", "--dry-run", "--deadline", "2h")
    assert ended.out.splitlines() == master.drain_lines
    assert master.calls[-1].check_drain.deadline_seconds == 7200
    assert pb.Call.DRAIN_AGENT not in {call.type for call in master.calls}


def test_forced_drain_needs_no_preview_from_the_master(master, agent, cli):
    master.version = "0.5.0"
    assert cli("drain", "host0", "--force").code == 0
    assert agent.drain_info.state == types_pb2.DRAINING


def test_drain_refuses_a_deadline_together_with_force(master, agent, cli):
    ended = cli("drain", "host0", "--deadline", "2m", "--force")
    assert (ended.code, "deadline: '2m': cannot be combined with --force" in ended.err) == (2, True)
    assert not agent.HasField("drain_info")


@pytest.mark.parametrize("command", ["drain", "maintenance start"])
@pytest.mark.parametrize("words", ["", "--deadline 3d"])
def test_master_that_would_kill_batch_work_early_gets_no_drain(master, agent, cli, command, words):
    master.version, agent.running_tasks = "0.5.0", 1
    master.schedule.windows.add().machine_ids.add(hostname="host0")
    ended = cli(*command.split(), "host0", *words.split())
    assert (ended.code, "runs 0.5.0, whose drains kill batch work" in ended.err) == (1, True)
    assert not any(each.HasField("start_maintenance") for each in master.calls)
    assert not agent.HasField("drain_info")


@pytest.mark.parametrize("command", ["drain host0 --wait", "agents"])
@pytest.mark.parametrize(
    ("deadline_ns", "ending"),
    [
        (NO_DEADLINE_NS, "There is no deadline; `mesos-py drain host0`"),
        (4 * 10**18, "left at 2096"),
    ],
)
def test_waiting_drain_is_described_with_its_work_and_its_end(
    master, agent, looks, cli, command, deadline_ns, ending
):
    agent.running_tasks, agent.service_instances, agent.evacuating = 3, 2, True
    agent.drain_info.state, agent.drain_info.deadline.nanoseconds = types_pb2.DRAINING, deadline_ns
    labels = {"labels": [{"key": "mesos_py.service", "value": "shop/web"}]}
    master.tasks += [fake.task("a", labels=labels), fake.task("b", labels=labels), fake.task("c")]
    looks[:] = [lambda: agent.drain_info.CopyFrom(DRAINED)]

    line = cli(*command.split()).err.splitlines()[-1]

    assert "1 batch task to end and 2 service instances to move: shop/web (2 tasks), " in line
    assert ending in line
    assert "an instance that cannot move runs on" in line


def test_drain_wait_reports_progress_until_the_agent_is_drained(master, agent, looks, cli):
    master.drain_lines = ["the drain affects 2 tasks that you may not view"]
    agent.running_tasks = 2

    def one_left():
        agent.running_tasks = 1

    def none_left():
        agent.running_tasks = 0

    def over():
        agent.drain_info.CopyFrom(DRAINED)

    looks[:] = [one_left, one_left, none_left, over]
    ended = cli("drain", "host0", "--wait")
    assert ended.code == 0
    assert ended.out.splitlines()[-1] == f"drained agent {A0} (host0)"
    assert ended.err.splitlines() == [
        "note: the drain affects 2 tasks that you may not view",
        "mesos-py drain: waiting: 2 tasks left",
        "mesos-py drain: waiting: 1 task left",
        "mesos-py drain: waiting: executors are still running or terminal status updates are"
        " unacknowledged",
    ]


def test_drain_wait_keeps_waiting_for_an_unreachable_agent(agent, looks, cli):
    agent.state = "unreachable"

    def over():
        agent.drain_info.CopyFrom(DRAINED)

    looks[:] = [over]
    ended = cli("drain", "host0", "--wait")
    assert ended.code == 0
    assert "the agent is unreachable; it will be drained when it reconnects" in ended.err


def test_drain_wait_succeeds_when_the_agent_is_marked_gone(agent, looks, cli):
    def over():
        agent.state = "gone"

    looks[:] = [over]
    assert cli("drain", "host0", "--mark-gone", "--wait").code == 0


def test_drain_wait_survives_a_leader_change(master, agent, looks, cli):
    def nobody():
        master.failure = Unavailable("stepping down")

    def next_leader():
        master.failure = None
        agent.drain_info.CopyFrom(DRAINED)

    looks[:] = [nobody, lambda: None, next_leader]
    ended = cli("drain", "host0", "--wait")
    assert ended.code == 0
    assert "waiting: no master is reachable" in ended.err


def test_drain_wait_fails_if_the_master_stays_unavailable(master, agent, looks, cli):
    def nobody():
        master.failure = Unavailable("stepping down")

    looks[:] = [nobody]
    ended = cli("drain", "host0", "--wait")
    assert ended.code == 1
    assert "stepping down" in ended.err


def test_drain_wait_fails_if_the_agent_is_reactivated(agent, looks, cli):
    looks[:] = [lambda: agent.ClearField("drain_info")]
    ended = cli("drain", "host0", "--wait")
    assert ended.code == 1
    assert f"agent {A0} was reactivated while waiting" in ended.err


def test_drain_wait_fails_if_the_agent_leaves_the_cluster(master, agent, looks, cli):
    looks[:] = [master.agents.clear]
    ended = cli("drain", "host0", "--wait")
    assert ended.code == 1
    assert "left the cluster before it was drained" in ended.err


# ---- deactivate, reactivate, gone ------------------------------------------------------------


@pytest.mark.parametrize("word", ["deactivate", "reactivate"])
def test_deactivate_and_reactivate_send_the_matching_call(master, agent, cli, word):
    ended = cli(word, "host0")
    assert (ended.code, ended.out) == (0, f"{word}d agent {A0} (host0)\n")
    order = master.calls[-1]
    assert pb.Call.Type.Name(order.type) == f"{word.upper()}_AGENT"
    assert getattr(order, f"{word}_agent").agent_id.value == A0


def test_reactivate_refused_by_the_master_prints_its_error(master, agent, cli):
    def refuse(call):
        if call.type == pb.Call.REACTIVATE_AGENT:
            master.failure = Conflict(f"agent {A0}: is not deactivated")

    master.before_call = refuse
    ended = cli("reactivate", "host0")
    assert ended.code == 1
    assert "is not deactivated" in ended.err


def test_marking_an_agent_gone_requires_yes_without_a_terminal(master, agent, cli):
    ended = cli("gone", "host0")
    assert ended.code == 2
    assert ended.err == (
        "mesos-py: error: yes: 'not given': is required when stdin is not a terminal\n"
    )
    assert master.calls[-1].type == pb.Call.GET_AGENTS


def test_gone_command_with_yes_marks_the_agent_gone(master, agent, cli):
    ended = cli("gone", "host0", "--yes")
    assert (ended.code, ended.out) == (0, f"marked agent {A0} (host0) as gone\n")
    assert master.calls[-1].mark_agent_gone.agent_id.value == A0


def test_hostname_resolves_to_the_agent_that_is_not_gone(master, agent, cli):
    agent.state = "gone"
    again = fake.agent(1)
    again.agent_info.hostname = "host0"
    master.agents.append(again)
    assert cli("deactivate", "host0").code == 0
    assert master.calls[-1].deactivate_agent.agent_id.value == again.agent_info.id.value


# ---- agents ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fields", "shown"),
    [
        ({}, "connected"),
        ({"deactivated": True}, "deactivated"),
        ({"deactivated": True, "drain_info": DRAINING}, "draining"),
        ({"deactivated": True, "drain_info": DRAINED}, "drained"),
        ({"deactivated": True, "drain_info": DRAINING, "state": "unreachable"}, "unreachable,"),
        ({"state": "expected"}, "expected"),
    ],
)
def test_agents_table_shows_deactivated_and_draining_states(master, cli, fields, shown):
    master.agents.append(fake.agent(0, **fields))
    assert cli("agents").table[1][2] == shown


def test_agents_json_includes_deactivated_and_drain_fields(master, cli):
    master.agents.append(fake.agent(0, deactivated=True, drain_info=DRAINING))
    [row] = cli("agents", "--json").json
    assert (row["state"], row["deactivated"], row["drain"]) == ("connected", True, "draining")


def test_gone_agents_are_listed_only_with_the_all_option(master, cli):
    master.agents += [fake.agent(0), fake.agent(1, state="gone", drain_info=DRAINED)]
    assert [row["hostname"] for row in cli("agents", "--json").json] == ["host0"]
    assert [line[2] for line in cli("agents", "--all").table[1:]] == ["connected", "gone"]
