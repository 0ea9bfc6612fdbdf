"""The time limits of roles, as they apply to any framework."""

import math

import pytest

from master.core.roles import policies
from mesos_py.errors import InvalidValue
from mesos_py.model.time_limits import limits_in
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import Need, requests_of
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.master.core import World


@pytest.fixture
def world():
    return World()


def set_role(world, role, **fields):
    change = policies.Change(role, pb.RolePolicy(**fields))
    policies.update(world.cluster, [change], False, lambda _: None, world.clock.now())
    world.stored()


def test_each_time_limit_comes_from_the_nearest_role_that_sets_it(world):
    set_role(world, "a", default_time_limit=100)
    set_role(world, "a/long", max_time_limit=500)
    set_role(world, "a/short", max_time_limit=50)

    found = [
        limits_in(world.cluster.policies, f"{role}/x") for role in ("a", "a/long", "a/short", "b")
    ]

    assert [each and each[1:] for each in found] == [(100, math.inf), (100, 500), (50, 50), None]


@pytest.mark.parametrize(
    "fields", [{"user_jobs": 0}, {"user_limits": {"gpus": {"value": 2}}}, {"max_time_limit": 60}]
)
def test_limits_survive_the_registry_record(world, fields):
    set_role(world, "a", **fields)

    policy = world.cluster.policies["a"]
    assert policies.read_role("a", policies.role_record(policy)) == policy


@pytest.mark.parametrize(
    "fields",
    [
        {"user_jobs": -1},
        {"max_time_limit": 0},
        {"max_time_limit": math.nan},
        {"default_time_limit": 9, "max_time_limit": 8},
    ],
)
def test_invalid_limit_is_refused_with_its_field(world, fields):
    with pytest.raises(InvalidValue, match=f"policy.{next(iter(fields))}:"):
        set_role(world, "a", **fields)


def test_needs_get_the_default_limit_and_are_dropped_above_the_maximum(world):
    set_role(world, "*", default_time_limit=100, max_time_limit=200)
    framework, size = world.framework(), Resources.of(cpus=1)
    needs = [
        Need("none", size),
        Need("long", size, max_task_s=900),
        Need("web", size, service=True),
    ]

    framework.call(type=Call.REQUEST, request={"requests": requests_of(needs)})

    rows = world.cluster.frameworks[framework.id].needs.rows
    assert {each.name: each.max_task_s for each in rows} == {"none": 100, "web": None}


def test_tasks_get_the_default_limit_and_are_refused_above_the_maximum(world):
    set_role(world, "*", default_time_limit=100, max_time_limit=200)
    agent, framework, long = world.agent(), world.framework(), world.task("long")
    long.max_completion_time.nanoseconds = 201 * 10**9

    framework.launch(framework.offers()[0], world.task("none"), long)

    [error], [tenant] = framework.updates(), world.cluster.ledger.tenants(agent.id)
    assert (error.state, "above the maximum" in error.message) == (pb.TASK_ERROR, True)
    assert tenant.until_s == pytest.approx(world.clock.now().monotonic_s + 100)
