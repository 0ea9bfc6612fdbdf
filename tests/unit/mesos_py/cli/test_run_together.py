"""The placement, environment and life cycle of `mesos-py run --together`."""

from dataclasses import replace

import pytest

from mesos_py import InvalidValue, Rejection, Resources
from mesos_py.allocation import Outlook
from mesos_py.model.task_units import unit_labels
from mesos_py.scheduler.gangs import GangLayout, Member
from mesos_py.v1 import types_pb2 as pb
from tests.kit.sdk.runs import (
    FAILED,
    FINISHED,
    KILLED,
    LOST,
    NOT_STARTED,
    PREEMPTED,
    RUNNING,
    Run,
    node,
)


def test_members_get_consecutive_ranks_and_the_same_peers():
    run = Run("--torch -n 3 --ports 1 -e OMP_NUM_THREADS=7")
    assert run.start() == "aab"
    assert run.values("RANK") == ["0", "1", "2"]
    assert run.values("LOCAL_RANK") == ["0", "1", "0"]
    assert run.values("PORTS") == ["1", "2", "1"]
    assert run.values("MESOS_PY_PEERS") == ["a,a,b"] * 3
    assert run.values("MASTER_PORT") == run.values("MESOS_PY_LEADER_PORT") == ["3"] * 3
    assert run.values("OMP_NUM_THREADS") == ["7"] * 3
    assert Resources.from_proto("r", run.tasks[0].resources).ranges["ports"] == ((1, 1), (3, 3))


@pytest.mark.parametrize("device", ["--gpus 1", "--resource tpus=1"])
def test_torch_local_rank_is_zero_for_members_with_devices(device):
    run = Run(f"--torch -n 2 {device}", node("a", "cpus:2;gpus:2;tpus:2;ports:[1-9]"))
    run.start()
    assert run.values("LOCAL_RANK") == ["0", "0"]
    assert run.values("MESOS_PY_LOCAL_RANK") == ["0", "1"]


def test_plain_gang_needs_no_port_and_its_members_fail_separately():
    run = Run("--gang -n 2", node("a", "cpus:1"), node("b", "cpus:1"))
    assert run.start() == "ab"
    assert run.values("MESOS_PY_PEERS") == ["a,b"] * 2
    assert run.values("MESOS_PY_LEADER_PORT") == [None] * 2
    assert not run.update(1, FAILED).kill


def test_large_gang_gets_a_peers_file():
    layout = GangLayout([Member("1", "a")] * 256 + [Member("2", "b")], Resources.of(cpus=1))
    layout.apply(0, task := pb.TaskInfo())
    (volume,) = task.container.volumes
    assert volume.source.secret.value.data == b"a 256\nb 1\n"
    assert layout.environment(0)["MESOS_PY_PEERS_FILE"] == volume.container_path
    assert "MESOS_PY_PEERS" not in layout.environment(0)


def test_peer_list_is_omitted_if_it_would_overflow_a_commit():
    layout = GangLayout([Member(str(n), f"node{n}") for n in range(2000)], Resources.of(cpus=1))
    assert not any("PEERS" in name for name in layout.environment(0))
    assert layout.environment(1999)["MESOS_PY_LEADER_HOST"] == "node0"


def test_bridged_image_publishes_the_leader_port():
    run = Run("--together -n 2 --image i --network bridge")
    run.start()
    assert [[m.host_port for m in t.container.docker.port_mappings] for t in run.tasks] == [[1], []]


@pytest.mark.parametrize(
    ("arguments", "first", "expected"),
    [
        ("-n 2", "cpus:2;ports:[1-9]", "aa"),
        ("-n 2 --per-agent 1", "cpus:2;ports:[1-9]", "ab"),
        ("-n 3", "cpus:4", "bba"),
        ("-n 3 --ports 1", "cpus:2;ports:[1-2]", "abb"),
        ("-n 4 --ports 1", "cpus:2;ports:[1-2]", "bbaa"),
    ],
)
def test_gang_is_packed_with_a_spare_port_for_its_leader(arguments, first, expected):
    assert Run(f"--together {arguments}", node("a", first), node("b")).start() == expected


@pytest.mark.parametrize(
    ("arguments", "outlook", "agents"),
    [
        ("--together", Outlook({"true": {"b": 1, "c": 1}}), "bc"),
        ("--gang", Outlook({"true": {"c": 2}}), "cc"),
        ("--together", Outlook(blocked=frozenset({"true"})), ""),
        ("--together --precedence 1", Outlook(blocked=frozenset({"true"})), "aa"),
        ("--together", Outlook({"true": {"gone": 2}}), "aa"),
    ],
)
def test_gang_claims_what_is_booked_for_it_and_nothing_while_blocked(arguments, outlook, agents):
    run = Run(f"{arguments} -n 2", node("a"), node("b"), node("c"))
    run.view = replace(run.view, outlook=outlook)
    assert run.place() == agents


def test_blocked_gang_still_notices_that_it_can_never_fit():
    run = Run("--together -n 5")
    run.view = replace(run.view, outlook=Outlook(blocked=frozenset({"true"})))
    assert not run.place()
    assert "room for 4 when empty" in run.placement.too_large


def test_gang_uses_free_resources_before_preempting():
    run = Run("--together -n 3 --precedence 1", node("a", "ports:[1-9]", tasks=[0] * 4), node("b"))
    assert (run.place(), run.placement.preempting) == ("bba", True)


def test_leader_moves_to_an_agent_that_refused_only_some_members():
    run = Run("--together -n 4", node("a"), node("b"), node("c", "cpus:2"), node("d", "cpus:2"))
    assert run.place() == "aabb"
    run.reject(Rejection.GUARANTEE, Rejection.GUARANTEE, Rejection.GANG, Rejection.GUARANTEE)
    assert run.place() == "bccd"
    assert run.values("MESOS_PY_ATTEMPT") == ["0"] * 4


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [("--per-agent 1", "at most 1 per agent"), ("--together", "no port for its leader")],
)
def test_gang_that_can_never_fit_says_why(arguments, reason):
    run = Run(f"{arguments} -n 2", node("a", "cpus:4"))
    assert not run.place()
    assert reason in run.placement.too_large


def test_first_failure_kills_the_rest_and_sets_the_exit_code():
    run = Run("--together -n 3")
    run.start()
    assert not run.update(1, FINISHED).kill
    assert [each.index for each in run.update(2, FAILED).kill] == [0]
    assert not run.job.done
    assert run.update(0, KILLED).expected
    assert (run.job.done, run.job.exit_code) == (True, 9)


def test_retry_waits_for_all_members_and_changes_the_attempt_port_and_agent():
    run = Run("--per-agent 2 -n 2 --retry 1")
    assert run.start() == "aa"
    assert not run.update(1, FAILED).again
    last = run.update(0, KILLED)
    assert (last.again, last.delay_s, run.place()) == (True, 0.5, "")
    run.job.release(last.instance)
    assert [(n.count, n.gang, n.per_agent) for n in run.placement.needs()] == [(2, True, 2)]
    assert run.start() == "bb"
    assert run.values("MESOS_PY_ATTEMPT") == ["1", "1"]
    assert run.values("MESOS_PY_LEADER_PORT") == ["2", "2"]
    run.update(0, FAILED)
    run.update(1, KILLED)
    assert (run.job.done, run.job.exit_code) == (True, 9)


@pytest.mark.parametrize(
    ("first", "second"), [(PREEMPTED, KILLED), (FAILED, PREEMPTED), (NOT_STARTED, KILLED)]
)
def test_preemption_or_partial_start_restarts_the_gang_without_a_retry(first, second):
    run = Run("--together -n 2")
    run.start()
    run.update(0, first)
    run.update(1, second)
    assert run.start() == "aa"
    run.update(0, FINISHED)
    run.update(1, FINISHED)
    assert (run.job.done, run.job.exit_code) == (True, 0)


def gangs(run):
    return {unit_labels(task.labels).gang for task in run.tasks}


def test_members_share_a_gang_label_that_changes_with_each_attempt():
    run = Run("--together -n 2")
    run.start()
    (first,) = gangs(run)
    run.update(0, PREEMPTED)
    run.update(1, PREEMPTED)
    run.start()
    (second,) = gangs(run)
    assert "" != first != second != ""


def test_preemption_of_all_members_is_reported_once_and_uses_no_retry():
    run = Run("--together -n 3 --retry 1")
    run.start()
    outcomes = [run.update(rank, PREEMPTED) for rank in range(3)]
    assert [(each.expected, each.again) for each in outcomes] == [
        (False, False),
        (True, False),
        (True, True),
    ]
    run.start()
    last = [run.update(rank, FAILED) for rank in range(3)][-1]
    assert (last.again, last.delay_s) == (True, 0.5)


def test_member_of_a_plain_gang_has_no_gang_label_and_restarts_alone():
    run = Run("--gang -n 3")
    run.start()
    assert gangs(run) == {""}
    assert run.update(1, PREEMPTED).kill == ()
    assert len(run.start()) == 1


@pytest.mark.parametrize("mode", ["--scheduling shared", "--gang", "--together"])
def test_claims_and_needs_of_a_run_carry_the_same_name_and_class(mode):
    run = Run(f"{mode} -n 2 --priority -3 --preemptible")
    (need,) = run.placement.needs()
    assert (need.priority, need.preemptible) == (-3, True)
    run.start()
    for task in run.tasks:
        unit = unit_labels(task.labels)
        assert (unit.need, unit.priority) == (need.name, -3)
        assert (task.HasField("revocation_cost"), task.revocation_cost) == (True, 0)


def test_gang_restarts_if_a_member_is_reported_lost_before_the_commit_is_rejected():
    run = Run("--together -n 2")
    run.place()
    run.update(0, LOST)
    run.reject(Rejection.STALE_EPOCH, Rejection.STALE_EPOCH)
    assert run.start() == "aa"


def test_member_killed_on_request_ends_the_gang_despite_retries():
    run = Run("--together -n 2 --retry 5")
    run.start()
    run.update(0, KILLED)
    run.update(1, PREEMPTED)
    assert (run.job.done, run.job.exit_code) == (True, 143)


def test_interrupt_while_the_gang_stops_prevents_its_restart():
    run = Run("--together -n 2")
    run.start()
    run.update(0, PREEMPTED)
    run.job.give_up(130)
    run.update(1, KILLED)
    assert (run.job.done, run.job.exit_code) == (True, 130)


@pytest.mark.parametrize("updates", [[(0, FINISHED), (1, KILLED)], [(1, FAILED), (0, FINISHED)]])
def test_until_leader_exits_succeeds_if_instance_zero_does(updates):
    run = Run("--until-leader-exits -n 2 --retry 1")
    run.start()
    assert [len(run.update(*each).kill) for each in updates] == [1, 0]
    assert (run.job.done, run.job.exit_code) == (True, 0)


def test_lost_member_that_returns_is_a_stray_before_and_after_the_restart():
    run = Run("--together -n 2 --retry 1")
    run.start()
    returned = pb.TaskStatus(task_id=run.tasks[0].task_id, **RUNNING)
    assert not run.job.is_stray(returned)
    run.update(0, LOST)
    assert run.job.is_stray(returned)
    run.update(1, KILLED)
    assert run.job.is_stray(returned)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--torch --own-network", "requires the host network"),
        ("--torch --image i --network bridge", "requires the host network"),
        ("--per-agent 1 --scheduling offers", "--per-agent requires shared"),
        ("--resource gpus=1", "use --gpus"),
        ("--resource a=1 --resource a=2", "twice"),
        *((f"--resource {text}", "NAME=N") for text in ("a", "=1", "a=0", "a=[1-2]", "a=1;b:2")),
    ],
)
def test_invalid_options_are_refused(arguments, message):
    with pytest.raises(InvalidValue, match=message):
        Run(arguments)
