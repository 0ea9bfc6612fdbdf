"""The allocator's view of tasks that are candidates for revocation."""

import math

import pytest

from master.core.state.cluster import Options
from mesos_py.model.task_states import TASK_ERROR, TASK_KILLING, TASK_RUNNING
from mesos_py.model.task_units import MIN_READY_LABEL, PRIORITY_LABEL, UnitLabels
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


def tenants(world, agent):
    return {each.task_id: each for each in world.cluster.ledger.tenants(agent.id)}


def costly(world, task_id, cost):
    task = world.task(task_id)
    task.revocation_cost = cost
    return task


def test_revocation_cost_is_visible_to_the_allocator_or_none_if_unset(world):
    agent, framework = world.agent(), world.framework()
    (offer,) = framework.offers()
    tasks = costly(world, "dear", 50.0), costly(world, "free", 0.0), world.task("plain")
    framework.launch(offer, *tasks)
    seen = tenants(world, agent)
    assert {name: each.cost for name, each in seen.items()} == {
        "dear": 50.0,
        "free": 0.0,
        "plain": None,
    }


@pytest.mark.parametrize("cost", [-1.0, math.nan])
def test_negative_or_nan_revocation_cost_is_refused(world, cost):
    agent, framework = world.agent(), world.framework()
    (offer,) = framework.offers()
    framework.launch(offer, costly(world, "t", cost))
    (update,) = framework.updates()
    assert (update.state, update.message) == (
        TASK_ERROR,
        f"revocation_cost: {cost}: must be 0 or more",
    )
    assert tenants(world, agent) == {}


def returned(world, **fields):
    """Return the allocator's view of a task that an agent reports to a new master."""
    agent, framework = world.agent(), world.framework()
    task = agent.task("t", framework, TASK_RUNNING, **fields)
    agent.register(tasks=[task], frameworks=[framework.info])
    return tenants(world, agent)["t"]


@pytest.mark.parametrize(
    ("reported", "cost"),
    [({"revocation_cost": 7.0}, 7.0), ({}, None), ({"revocation_cost": -1.0}, None)],
)
def test_new_master_recovers_the_revocation_cost_from_the_agent(world, reported, cost):
    assert returned(world, **reported).cost == cost


@pytest.mark.parametrize(
    ("launched", "ran_s"),
    [
        ({"launched_time": -30.0}, 30.0),
        ({"launched_time": 30.0}, 0.0),
        ({"launched_time": math.inf}, 0.0),
        ({"launched_time": -math.inf}, math.inf),
        ({"launched_time": math.nan}, math.inf),
        ({}, math.inf),
    ],
    ids=["before", "in the future", "never", "always", "none", "not said"],
)
def test_new_master_derives_task_age_from_the_reported_launch_time(world, launched, ran_s):
    """Revoke the youngest task first, even among tasks launched under the previous leader."""
    now = world.clock.now()
    reported = {name: now.wall_s + by_s for name, by_s in launched.items()}
    since_s = returned(world, **reported).since_s
    assert world.clock.now().monotonic_s - since_s == pytest.approx(ran_s)


# ---- Units ---------------------------------------------------------------------------------------

UNIT = UnitLabels(need="web", gang="g1", service="web", min_ready=2, priority=-7)
BAD_LABELS = [
    (PRIORITY_LABEL, "high"),
    (PRIORITY_LABEL, "1001"),
    (PRIORITY_LABEL, "1.5"),
    (MIN_READY_LABEL, "-1"),
    (MIN_READY_LABEL, ""),
]


def labels(pairs):
    return pb.Labels(labels=[pb.Label(key=key, value=value) for key, value in pairs.items()])


def launched(world, unit=UNIT, **fields):
    """Launch the task "t" with unit labels, and return it with its agent and framework."""
    agent, framework = world.agent(), world.framework()
    task = world.task("t")
    task.MergeFrom(pb.TaskInfo(**fields))
    unit.add_to(task)
    framework.launch(framework.offers()[0], task)
    return task, agent, framework


@pytest.mark.parametrize("unit", [UNIT, UnitLabels()])
def test_unit_labels_are_visible_to_the_allocator(world, unit):
    _, agent, framework = launched(world, unit)
    assert tenants(world, agent)["t"].unit == unit
    (tenant,) = world.cluster.ledger.tenants_of(framework.id)
    assert (tenant.unit, tenant.agent_id) == (unit, agent.id)


@pytest.mark.parametrize(("key", "value"), BAD_LABELS)
def test_task_with_a_malformed_unit_label_is_refused(world, key, value):
    _, agent, framework = launched(world, UnitLabels(), labels=labels({key: value}))
    (update,) = framework.updates()
    assert update.state == TASK_ERROR
    assert update.message.startswith(f"labels.{key}: {value!r}: must be an integer from")
    assert tenants(world, agent) == {}


@pytest.mark.parametrize(("key", "value"), BAD_LABELS)
def test_malformed_unit_label_of_a_running_task_counts_as_zero(world, key, value):
    assert returned(world, labels=labels({key: value})).unit == UnitLabels()


def test_new_master_knows_a_tasks_unit_and_deadline_before_its_scheduler_returns(world):
    task, agent, framework = launched(world, max_completion_time={"nanoseconds": 100 * 10**9})
    fields = {"labels": task.labels, "max_completion_time": task.max_completion_time}
    reported = agent.task("t", framework, TASK_RUNNING, launched_time=world.clock.wall_s, **fields)
    before = tenants(world, agent)["t"]
    world.advance(10)

    agent.world = successor = world.successor()
    agent.register(tasks=[reported], frameworks=[framework.info])

    after = tenants(successor, agent)["t"]
    assert (after.unit, after.ready) == (UNIT, True)
    assert after.until_s == pytest.approx(before.until_s)
    successor.check()


def test_service_instance_is_ready_only_while_it_runs_and_passes_its_health_check(world):
    check = pb.HealthCheck(type=pb.HealthCheck.COMMAND, command={"value": "true"})
    _, agent, framework = launched(world, health_check=check)
    seen = [tenants(world, agent)["t"].ready]
    for fields in ({}, {"healthy": True}, {"healthy": False}, {"healthy": True}):
        agent.report("t", TASK_RUNNING, framework, **fields)
        seen.append(tenants(world, agent)["t"].ready)
    assert seen == [False, False, True, False, True]


def test_task_that_is_being_killed_is_leaving_and_no_longer_a_candidate(world):
    _, agent, framework = launched(world)
    agent.report("t", TASK_RUNNING, framework)
    framework.kill("t")
    agent.report("t", TASK_KILLING, framework)
    ledger = world.cluster.ledger
    assert (tenants(world, agent), ledger.tenants_of(framework.id)) == ({}, [])
    assert [each.task_id for each in ledger.leaving(agent.id)] == ["t"]


@pytest.mark.parametrize(
    ("has_logins", "principal", "user"),
    [(True, "ann", "ann"), (True, "", "nobody"), (False, "ann", "nobody")],
)
def test_frameworks_share_belongs_to_its_principal_only_if_there_are_logins(
    world, has_logins, principal, user
):
    framework = world.cluster.frameworks[world.framework(principal=principal).id]
    cluster = World(Options(authenticate_jobs=has_logins)).cluster
    assert cluster.framework_row(framework).user == user
