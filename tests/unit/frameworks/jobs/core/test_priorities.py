"""The `priority` and `preemptible` fields, and what the master is told about jobs and tasks."""

import pytest

from frameworks.jobs.core.placement import demand
from frameworks.jobs.core.spec import parse_job
from mesos_py.errors import InvalidValue
from mesos_py.model.task_units import LABELS, UnitLabels, unit_labels
from tests.kit.job_world.world import World, batch, service, system

pytestmark = pytest.mark.long


def labels(world, name):
    return {unit_labels(each.info.labels) for each in world.alive(name)}


def waiting_needs(world):
    [framework] = world.core.cluster.frameworks.values()
    return [each for each in framework.needs.rows if each.name != "running"]


def apply_in_turn(world, *jobs):
    for each in jobs:
        world.apply(each)
        world.run_for(1)


@pytest.mark.parametrize(
    ("job", "field"),
    [
        (batch(priority=1001), "priority"),
        (service(priority=-1001), "priority"),
        (batch(priority="high"), "priority"),
        (batch(priority=True), "priority"),
        (batch(preemptible=1), "preemptible"),
        (service(preemptible=True), "preemptible"),
        (system(preemptible=False), "preemptible"),
        *((batch(labels={key: "1"}), "labels") for key in LABELS),
    ],
)
def test_invalid_scheduling_field_or_forged_label_is_refused(job, field):
    with pytest.raises(InvalidValue) as raised:
        parse_job(job)
    assert raised.value.field == field


@pytest.mark.parametrize(
    ("job", "expected"),
    [
        (batch("a", priority=-3), UnitLabels("a", priority=-3, pausable=True)),
        (service("a", instances=3), UnitLabels("a", service="a", min_ready=3)),
        (
            service("a", instances=3, update={"unavailable": 1}, priority=7),
            UnitLabels("a", service="a", min_ready=2, priority=7),
        ),
        (service("a", update={"unavailable": 5}), UnitLabels("a", service="a", min_ready=1)),
        (system("a"), UnitLabels("a", service="a", min_ready=2)),
    ],
)
def test_tasks_are_labelled_with_their_need_service_and_priority(job, expected):
    world = World()

    apply_in_turn(world, job)

    assert labels(world, "a") == {expected}
    assert not any(each.info.HasField("revocation_cost") for each in world.alive())


def test_preemptible_tasks_declare_no_revocation_cost():
    world = World()

    apply_in_turn(world, batch(preemptible=True))

    [task] = world.alive()
    assert (task.info.HasField("revocation_cost"), task.info.revocation_cost) == (True, 0)


def test_each_run_and_restart_of_a_gang_has_its_own_gang_label():
    world = World()
    apply_in_turn(world, batch(command="forever", instances=2, gang=True, retries=1))
    world.alive()[0].exit(1)
    world.run_for(3)
    world.post("work", "start")
    world.run_for(1)

    gangs = [unit_labels(each.info.labels).gang for each in world.launches()]
    assert (len(gangs), len(set(gangs)), gangs[::2]) == (6, 3, gangs[1::2])


def test_new_priority_restarts_no_instance_and_applies_to_later_ones():
    world = World()
    world.deploy(service())

    assert world.deploy(service(priority=5, instances=2)) == "complete"

    assert [unit_labels(each.info.labels).priority for each in world.launches()] == [0, 5]
    assert len(world.alive()) == 2


@pytest.mark.parametrize("fields", [{"priority": 5}, {"preemptible": False}])
def test_raising_the_rank_of_a_half_started_array_kills_none_of_its_tasks(fields):
    world, job = World(1), batch(command="forever", instances=8, preemptible=True)
    apply_in_turn(world, job, job | fields)

    world.run_for(120)

    assert len(world.launches()) == len(world.alive()) == 4


def test_new_priority_does_not_repeat_a_failed_run():
    world, job = World(), batch(command="run_s=1 code=1")
    world.apply(job)
    world.finish_run()

    apply_in_turn(world, job | {"priority": 1})

    assert len(world.runs()) == 1


def test_needs_are_declared_by_priority_then_services_then_age():
    world = World(0, checked=False)

    apply_in_turn(
        world,
        batch("low", priority=-1, preemptible=True),
        batch("older"),
        batch("newer"),
        service("web"),
        batch("high", priority=1),
    )

    assert [(n.name, n.priority, n.service, n.preemptible) for n in waiting_needs(world)] == [
        ("high", 1, False, False),
        ("web", 0, True, False),
        ("older", 0, False, False),
        ("newer", 0, False, False),
        ("low", -1, False, True),
    ]


def test_only_the_back_of_a_queue_beyond_the_limit_on_needs_is_merged(monkeypatch):
    monkeypatch.setattr(demand, "_MAX_NEEDS", 4)
    world = World(0, checked=False)

    apply_in_turn(world, *map(batch, "abcd"))
    assert [(n.name, n.count) for n in waiting_needs(world)] == [(name, 1) for name in "abcd"]

    apply_in_turn(world, *map(batch, "ef"))
    assert [(n.name, n.count) for n in waiting_needs(world)] == [("a", 1), ("b", 1), ("c", 4)]


def test_queue_beyond_the_limit_on_needs_finishes(monkeypatch):
    monkeypatch.setattr(demand, "_MAX_NEEDS", 4)
    world = World(1, 2, checked=False)

    for number in range(12):
        world.apply(batch(f"work{number}"))

    world.until(lambda: len(world.launches()) == 12, within_s=45)


def test_waiting_jobs_start_by_priority_then_services_then_age():
    world = World(1, 1, checked=False)
    apply_in_turn(world, batch("first", "run_s=20", priority=9))

    apply_in_turn(world, batch("older"), batch("newer"), batch("high", priority=1), service())
    world.until(lambda: world.launches("web"))
    world.delete("web")
    world.finish_run("newer")

    assert [each.job for each in world.launches()] == ["first", "high", "web", "older", "newer"]


@pytest.mark.parametrize(
    ("running", "arriving", "is_preempted"),
    [
        ({}, {}, False),
        ({}, {"priority": 1}, True),
        ({"priority": -1}, {}, True),
        ({"preemptible": True}, {}, True),
        ({"preemptible": True}, {"preemptible": True}, False),
        ({}, {"role": "other"}, False),
        ({}, {"role": "other", "priority": 9}, False),
        ({"preemptible": True}, {"role": "other"}, True),
    ],
)
def test_old_batch_task_is_preempted_only_for_a_higher_own_rank_or_if_preemptible(
    running, arriving, is_preempted
):
    world = World(1, 2, checked=False)
    world.apply(batch(command="forever", instances=2, **running))
    world.run_for(600)

    world.apply(batch("new", "forever", **arriving))
    world.run_for(120)

    assert (len(world.alive("new")), len(world.alive("work"))) == (is_preempted, 2 - is_preempted)
    assert world.status("work")["failures"] == 0


def test_sweep_is_one_need_until_another_job_waits():
    world = World()
    world.apply(batch("sweep", instances=1000, command="sleep"))
    world.run_for(2)
    (framework,) = world.core.cluster.frameworks.values()
    running = len(world.launches())
    assert 0 < running < 1000
    assert [(n.name, n.count) for n in framework.needs.rows] == [("sweep", 1000)]

    world.apply(batch("other"))
    world.run_for(2)

    declared = [(n.name, n.count) for n in framework.needs.rows]
    assert declared == [("running", running), ("sweep", 1000 - running), ("other", 1)]
