"""Whose outputs each attempt is told to start with, in virtual time."""

import pytest

from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from tests.kit.job_world.world import batch
from tests.unit.frameworks.jobs.core.test_notifications import World

OUT = {"outputs": ["out"]}


@pytest.fixture
def world():
    return World()


def sources(process):
    return [(each.task_id, each.is_own) for each in process.info.outputs_from]


def restart(world, number, **body):
    """Requeue a submission, and return its new tasks."""
    known = len(world.launches())
    world.act(number, "requeue", **body)
    world.run_for(20)
    return world.launches()[known:]


def started(world, *args, **fields):
    number = world.submit(*args, **fields)
    world.run_for(2)
    return number, world.tasks_of(number)


def trails(world):
    return [key for key in world.shell.records if "/trail/" in key]


def stop_and_cut_off(world):
    """Return a run whose outputs are on an agent that is out of contact, and its task."""
    number, [first] = started(world, "train", **OUT)
    world.act(number, "cancel")
    world.finish(number)
    first.host.partition()
    world.run_for(120)
    return number, first


@pytest.mark.parametrize("is_submission", [True, False])
def test_each_retry_gets_the_outputs_of_the_one_before_across_failovers(world, is_submission):
    fields = {"command": "run_s=10 code=1", "retries": 2, "retry_delay": "20s", **OUT}
    world.submit(**fields) if is_submission else world.apply(batch(**fields))
    for _ in range(6):
        world.run_for(20)
        world.fail_over()

    first, second, third = world.launches()
    assert list(map(sources, (first, second))) == [[], [(first.task_id, True)]]
    assert sources(third) == [(second.task_id, True)]


def test_run_without_declared_outputs_keeps_its_results_but_passes_none_on(world):
    number, [first] = started(world, "train")
    assert (first.info.keep_results, sources(*restart(world, number))) == (True, [])


def test_attempt_that_never_started_does_not_hide_the_outputs_of_an_earlier_one(world):
    number, [first] = started(world, "train", uris=["http://data/set"], **OUT)
    world.missing_uris.add("http://data/set")
    restart(world, number)
    assert world.finish(number) == "failed"
    world.missing_uris.clear()

    assert sources(*restart(world, number)) == [(first.task_id, True)]


@pytest.mark.parametrize("fields", [{}, {"gang": True}])
def test_success_leaves_no_trail_and_a_rerun_starts_afresh(world, fields):
    number, _ = started(world, "run_s=30", instances=2, **fields, **OUT)
    restart(world, number)
    assert (len(trails(world)), world.finish(number)) == (2, "succeeded")

    assert trails(world) == []
    assert list(map(sources, restart(world, number))) == [[], []]


def test_deleted_job_leaves_no_trail(world):
    world.submit("run_s=1 code=1", delete_after="1m", **OUT)
    world.until(lambda: trails(world))
    world.run_for(120)
    assert trails(world) == []


def test_gang_members_get_the_leaders_outputs_and_then_their_own(world):
    number, (leader, member) = started(world, "train", instances=2, gang=True, **OUT)
    again = restart(world, number)
    assert list(map(sources, again)) == [
        [(leader.task_id, True)],
        [(leader.task_id, False), (member.task_id, True)],
    ]
    # If the leader's outputs moved, it could change them while the member still reads them.
    assert not any(each.may_move for task in again for each in task.info.outputs_from)


def test_lost_outputs_give_way_to_older_ones_with_a_warning_and_use_no_retry(world):
    number, [first] = started(world, "train", **OUT)
    world.drain(first.host, 1)
    world.run_for(60)
    [second] = world.alive()
    world.lost_outputs.add(second.task_id)

    third = restart(world, number)[-1]

    assert (third.alive, sources(third)) == (True, [(first.task_id, True)])
    assert "are lost: removed; the run starts again with older ones" in world.get(number)["warning"]
    assert world.happened() == ["will be stopped", "has lost outputs"]


@pytest.mark.parametrize("fails_over", [False, True])
def test_run_waits_for_the_agent_with_its_outputs_and_says_so(world, fails_over):
    number, first = stop_and_cut_off(world)
    if fails_over:
        world.fail_over()
        world.run_for(200)
    assert restart(world, number) == []
    world.run_for(600)
    assert "which is out of contact and has the run's outputs" in world.get(number)["message"]
    assert world.happened() == ["waits for an unreachable agent"]

    first.host.heal()
    world.run_for(60)

    assert sources(*world.alive()) == [(first.task_id, True)]
    assert "warning" not in world.get(number)


@pytest.mark.parametrize("is_back", [True, False])
def test_run_waits_for_outputs_on_an_agent_that_has_left_and_seldom_tries(world, is_back):
    number, [first] = started(world, "train", **OUT)
    world.away_outputs.add(first.task_id)
    restart(world, number)
    world.run_for(3600)
    assert len(world.launches()) < 16
    assert "has the run's outputs" in world.get(number)["message"]
    assert world.happened() == ["waits for an unreachable agent"]

    if is_back:
        world.away_outputs.clear()
        world.add_host()
    else:
        world.post(world.get(number)["job"], "requeue-unreachable")
    world.run_for(10)

    assert sources(*world.alive()) == [(first.task_id, True)] * is_back


def test_owner_can_stop_waiting_for_outputs(world):
    number, _ = stop_and_cut_off(world)
    restart(world, number)

    assert world.post(world.get(number)["job"], "requeue-unreachable")["count"] == 1
    world.run_for(5)

    assert sources(*world.alive()) == []
    assert "out of reach; the run starts again with none" in world.get(number)["warning"]


def test_replacement_of_an_unreachable_task_does_not_wait_for_its_outputs(world):
    number, [first] = started(world, "train", preemptible=True, **OUT)
    first.host.partition()
    world.run_for(120)
    assert sources(world.launches()[1]) == []
    assert "out of reach" in world.get(number)["warning"]


def take(world, number, index=None, **fields):
    return world.submit(body={"outputs_from": {"number": number, "index": index}}, **fields)


def test_from_waits_for_success_and_pairs_the_indices_of_sweeps(world):
    parent, tasks = started(world, "run_s=30", instances=2, delete_after="1s", **OUT)
    paired, single = take(world, parent, instances=2), take(world, parent, 1)
    assert world.finish(paired) == world.finish(single) == "succeeded"
    later = take(world, parent, 0)
    world.finish(later)

    expected = [[(each.task_id, False)] for each in tasks]
    assert list(map(sources, world.tasks_of(paired))) == expected
    assert [sources(*world.tasks_of(each)) for each in (later, single)] == expected
    assert world.tasks_of(paired)[0].launched_s >= tasks[1].ended_s
    with pytest.raises(InvalidValue, match="has 2 indices; name one"):
        take(world, parent)


def test_from_takes_a_gangs_leader(world):
    parent, (leader, _) = started(world, "run_s=5", instances=2, gang=True, **OUT)
    world.finish(child := take(world, parent))
    assert sources(*world.tasks_of(child)) == [(leader.task_id, False)]


def test_from_continues_a_failed_run_but_does_not_follow_one_that_fails_later(world):
    parent, [task] = started(world, "run_s=10 code=1", **OUT)
    assert world.finish(take(world, parent)) == "cancelled"
    assert world.finish(child := take(world, parent)) == "succeeded"
    assert sources(*world.tasks_of(child)) == [(task.task_id, False)]


def test_from_a_run_that_never_ran_starts_nothing(world):
    parent = world.submit(body={"hold": True})
    child = take(world, parent, after=[{"number": parent, "outcome": "any"}])
    world.act(parent, "cancel")

    assert (world.finish(child), world.launches()) == ("cancelled", [])
    with pytest.raises(InvalidValue, match="never ran"):
        take(world, parent)


def test_lost_outputs_of_from_fail_a_run_unless_it_has_its_own(world):
    parent, [task] = started(world, "run_s=1", **OUT)
    continued = take(world, parent, command="train", **OUT)
    world.run_for(10)
    [first] = world.alive()
    world.lost_outputs.add(task.task_id)

    assert world.finish(child := take(world, parent, retries=3)) == "failed"
    assert "cannot fetch the outputs of task" in world.get(child)["message"]
    assert sources(restart(world, continued)[-1]) == [(first.task_id, True)]


def test_from_waits_for_the_agent_with_the_outputs(world):
    parent, task = stop_and_cut_off(world)
    child = take(world, parent)
    world.run_for(60)
    assert "has the outputs of --from" in world.get(child)["message"]
    task.host.heal()
    assert world.finish(child) == "succeeded"


def test_from_and_reports_of_removals_need_permission(world):
    parent, _ = started(world, "run_s=1", **OUT)
    own = grants.user_grants("ann", ["*"], ["root"])
    world.set_acls(ann={action: own[action] for action in own.keys() - {Action.ACCESS_SANDBOXES}})
    world.submit()
    with pytest.raises(Forbidden):
        take(world, parent)
    with pytest.raises(Forbidden):
        world.request("POST", "/results:removed", {"host": "a", "tasks": []})
