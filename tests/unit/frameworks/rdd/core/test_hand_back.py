"""Release of executors that the master reclaims."""

from tests.kit.rdd.world import World


def busy_world(hosts):
    world = World(elastic=True)
    for name, host in hosts.items():
        world.join(name, host)
    return world, world.submit(world.source(6))


def finish_on(world, name):
    world.finish(*next(pair for pair in world.running() if pair[0] == name))


def test_revoked_executor_is_released_when_its_task_ends():
    world, job = busy_world({"a": "h1", "b": "h2"})
    world.core.executor_leaving("a")
    finish_on(world, "b")
    assert world.drops == []
    finish_on(world, "a")
    assert world.drops == ["a"]
    assert [name for name, _ in world.running()] == ["b"]
    world.finish_all()
    world.check(job)


def test_first_idle_executor_on_the_same_agent_is_released_in_place_of_the_revoked_one():
    world, job = busy_world({"a": "h1", "b": "h1"})
    world.core.executor_leaving("a")
    finish_on(world, "b")
    assert world.drops == ["b"]
    world.finish_all()
    world.check(job)
    assert world.drops == ["b"]


def test_executor_with_cached_data_is_not_released_in_place_of_a_revoked_one():
    world = World(elastic=True)
    world.join("b")
    cached = world.source(1)
    world.persist(cached)
    world.submit(cached)
    world.finish_all()
    world.join("a")
    world.submit(world.source(2))
    world.core.executor_leaving("a")
    finish_on(world, "b")
    assert world.drops == []
