"""Advance reservations in the master's core: checks, placement, moves, storage and status."""

import math

import pytest

from master.core.agents import draining
from master.core.calendar import report, reservations
from master.core.state import calendar
from master.core.state.cluster import Options
from master.plans import parser
from mesos_py.allocation import Window
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.v1 import calendar_pb2 as cal
from tests.kit.master import plan_world
from tests.kit.master.calendar import HOUR, book, maintain, reservation, status
from tests.kit.master.core import World
from tests.kit.master.plans import GROUP, plan_text
from tests.kit.master.scripted import ScriptedWorld

BUNDLE = "cpus:2;mem:512"


@pytest.fixture
def world():
    """Return a master with the agents a, b and c, of four CPUs each. Only c is in rack 2."""
    world = World(Options(durable=True, agent_ping_s=1e7))
    world.agents = {name: world.agent(name, rack="2" if name == "c" else "1") for name in "abc"}
    yield world
    world.check()


def windows(world, agent):
    c = world.cluster
    return c.windows.of(c.agents[agent.id], c.calendar, world.clock.now())


def placed(world, name="demo"):
    return {each.hostname: each.count for each in status(world, name).reservation.placements}


def run(world, host, task_id, limit_s=None, role="other", text="cpus:4;mem:32"):
    framework = world.framework(task_id, role=role)
    world.stored()
    offers = framework.offers()
    task = world.task(task_id, text=text)
    if limit_s is not None:
        task.max_completion_time.nanoseconds = int(limit_s * 1e9)
    framework.launch(next(each for each in offers if each.hostname == host), task, refuse_s=1e6)
    framework.decline(*(each for each in offers if each.hostname != host), refuse_s=1e6)
    world.agents[host].report(task_id, TASK_RUNNING, framework)


def lose(world, host):
    world.agents[host].disconnect()
    world.advance(world.cluster.options.agent_timeout_s + 1)
    settle(world)


def settle(world):
    world.stored()
    world.advance(2)
    world.stored()


# --- Creation ------------------------------------------------------------------------------------


def test_host_reservation_becomes_a_window_once_it_is_durable(world):
    call = cal.Create(reservation=reservation(world.clock.wall_s, hosts=["a"]))
    reservations.create(world.cluster, call, lambda _: None, world.clock.now())
    assert windows(world, world.agents["a"]) == ()
    world.stored()
    start_s = world.clock.monotonic_s + HOUR
    times = [pytest.approx(each) for each in (start_s, start_s + HOUR, start_s - 7 * 24 * HOUR)]
    assert windows(world, world.agents["a"]) == (
        Window("demo", "ml", *times[:2], closed_s=times[2]),
    )
    assert windows(world, world.agents["b"]) == ()


def test_bundles_fill_few_agents(world):
    book(world, resources=BUNDLE, count=3, lead={"nanoseconds": 0})
    assert placed(world) == {"a": 2, "b": 1}
    [window] = windows(world, world.agents["a"])
    assert (window.resources, window.closed_s) == (Resources.of(cpus=4, mem=1024), window.start_s)


@pytest.mark.parametrize("where", [{"hosts": ["c"]}, {"attributes": {"rack": "2"}}])
def test_bundles_keep_to_their_hosts_and_attributes(world, where):
    book(world, resources=BUNDLE, count=2, **where)
    assert placed(world) == {"c": 2}
    with pytest.raises(Conflict, match=r"room for 0 of 1 x .*c is already booked for role 'ml'"):
        book(world, "more", resources=BUNDLE, **where)


@pytest.mark.parametrize("where", [{}, {"hosts": ["gpu"]}, {"attributes": {"rack": "1"}}])
def test_bundle_without_gpus_is_refused_on_a_gpu_agent(where):
    world = World()
    world.agent("gpu", "cpus:8;mem:4096;gpus:1", rack="1")
    with pytest.raises(Conflict, match="gpu has GPUs, so only a bundle with GPUs"):
        book(world, resources=BUNDLE, force=True, **where)
    book(world, resources="cpus:1;gpus:1", **where)


def test_bundle_without_gpus_fits_a_gpu_agent_if_gpu_agents_are_not_filtered():
    world = World(Options(filter_gpu_resources=False))
    world.agent("gpu", "cpus:8;mem:4096;gpus:1")
    book(world, resources=BUNDLE)
    assert placed(world) == {"gpu": 1}


def test_unknown_resource_is_named_in_the_error(world):
    with pytest.raises(InvalidValue, match=r"no agent has a resource named 'cpu'.*'cpus'"):
        book(world, resources="cpu:1")


@pytest.mark.parametrize("host", ["n[1-2]", "n[1", "n*"])
def test_host_pattern_is_refused_even_with_force(world, host):
    with pytest.raises(InvalidValue, match="without ranges or wildcards"):
        book(world, hosts=[host], force=True)


def test_unknown_host_to_choose_from_needs_force(world):
    with pytest.raises(InvalidValue, match="'typo': no reachable agent"):
        book(world, resources=BUNDLE, hosts=["a", "typo"])
    book(world, resources=BUNDLE, hosts=["a", "typo"], force=True)


def test_new_reservation_rescinds_only_offers_of_its_agents(world):
    framework = world.framework()
    world.stored()
    offers = {each.hostname: each.id for each in framework.offers()}
    book(world, hosts=["b"])
    assert [each.rescind.offer_id for each in framework.take()] == [offers["b"]]


def test_bundles_prefer_agents_whose_tasks_end_by_the_start(world):
    run(world, "a", "endless")
    run(world, "b", "late", limit_s=2 * HOUR)
    run(world, "c", "early", limit_s=HOUR / 2)
    book(world, resources=BUNDLE, count=2)
    assert (placed(world), status(world).obstacle_count) == ({"c": 2}, 0)


@pytest.mark.parametrize("what", [{"hosts": ["a", "b"]}, {"resources": "cpus:4", "count": 3}])
def test_tasks_in_the_way_need_force_and_are_listed(world, what):
    run(world, "a", "endless")
    run(world, "b", "late", limit_s=2 * HOUR)
    expected = r"2 tasks .* 'endless' on a has no time limit; task 'late' on b may run until"
    with pytest.raises(Conflict, match=expected):
        book(world, **what)
    assert not world.cluster.latest_calendar
    book(world, force=True, **what)
    found = [(each.id, each.HasField("until")) for each in status(world).obstacles]
    assert found == [("endless", False), ("late", True)]


def test_own_tasks_and_tasks_beside_the_bundles_are_not_in_the_way(world):
    run(world, "a", "own", role="ml/train")
    run(world, "b", "small", text="cpus:2;mem:32")
    book(world, hosts=["a"])
    book(world, "beside", resources=BUNDLE, hosts=["b"])


def test_tasks_within_another_reservation_are_counted_once(world):
    book(world, "theirs", "other", in_s=0, for_s=5 * HOUR, resources=BUNDLE, hosts=["a"])
    run(world, "a", "inside", text="cpus:2;mem:32")
    book(world, resources=BUNDLE, hosts=["a"])


@pytest.mark.parametrize("first", [{"hosts": ["a"]}, {"resources": BUNDLE, "hosts": ["a"]}])
def test_host_cannot_be_booked_twice_at_one_time_even_with_force(world, first):
    book(world, "first", "web", **first)
    with pytest.raises(Conflict, match="host a is already booked for role 'web' from"):
        book(world, hosts=["a"], in_s=1.5 * HOUR, force=True)
    book(world, hosts=["a"], in_s=2 * HOUR)


def test_reservations_that_follow_each_other_count_once_against_a_longer_one(world):
    book(world, "first", resources=BUNDLE, hosts=["a"])
    book(world, "second", resources=BUNDLE, hosts=["a"], in_s=2 * HOUR)
    book(world, resources=BUNDLE, hosts=["a"], for_s=2 * HOUR)


def test_reservation_cannot_overlap_maintenance(world):
    maintain(world, "a", 1.5 * HOUR, HOUR)
    with pytest.raises(Conflict, match="host a has maintenance from"):
        book(world, hosts=["a"], force=True)
    book(world, resources=BUNDLE)
    assert placed(world) == {"b": 1}
    book(world, "after", hosts=["a"], in_s=3 * HOUR)


def test_agents_dedicated_to_other_roles_cannot_be_booked(world):
    world.core.set_policy("web", RolePolicy(agents=frozenset("a")), world.clock.now())
    with pytest.raises(Conflict, match="host a is dedicated to role 'web'"):
        book(world, hosts=["a"], force=True)
    book(world, role="web/shop", hosts=["a"])


def test_hosts_that_another_consumer_owns_cannot_be_booked():
    world = plan_world.new_world()
    world.agent("a")
    plan_world.apply(world, {"web": 'owned_hosts = ["a"]', "ml": ""}, tables=GROUP)
    with pytest.raises(Conflict, match="host a belongs to role 'web' under the plan"):
        book(world, hosts=["a"])
    book(world, role="web", hosts=["a"])


def test_simultaneous_reservations_must_stay_within_the_limits_of_ancestors(world):
    world.core.set_policy("ml", RolePolicy(limit={"cpus": 5000}), world.clock.now())
    book(world, "first", "ml/a", hosts=["a"])
    with pytest.raises(Conflict, match=r"6 cpus would be booked .* limit of role 'ml' is 5"):
        book(world, role="ml/b", resources=BUNDLE, force=True)
    book(world, role="ml/b", resources=BUNDLE, in_s=2 * HOUR)


def test_unknown_host_needs_force_and_is_covered_when_it_registers(world):
    with pytest.raises(InvalidValue, match="no reachable agent has this name"):
        book(world, hosts=["d"])
    book(world, hosts=["d"], force=True)
    assert list(status(world).problems) == ["d has no reachable agent"]
    assert len(windows(world, world.agent("d"))) == 1
    assert status(world).missing == 0


def test_plug_in_allocator_needs_force():
    world = ScriptedWorld()
    world.agent("a")
    with pytest.raises(InvalidValue, match="may ignore advance reservations"):
        book(world, hosts=["a"])
    book(world, hosts=["a"], force=True)
    assert world.script.received[-1].agent.windows[0].name == "demo"


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"name": "a/b"}, "name"),
        ({"name": ""}, "name"),
        ({"role": "a b"}, "role"),
        ({"for_s": 0}, "end"),
        ({"in_s": -2 * HOUR}, "end"),
        ({"in_s": -1e9 - 4e9}, "start"),
        ({"lead": {"nanoseconds": -1}}, "lead"),
        ({"hosts": []}, "hosts"),
        ({"hosts": ["a", "a"]}, "hosts"),
        ({"hosts": ["a\n"]}, "hosts"),
        ({"hosts": [f"h{n}" for n in range(calendar.MAX_HOSTS + 1)]}, "hosts"),
        ({"count": 2}, "count"),
        ({"attributes": {"rack": "1"}}, "attributes"),
        ({"resources": "ports:[1-2]"}, "resources"),
        ({"resources": "cpus(web):1"}, "resources"),
        ({"resources": BUNDLE, "count": calendar.MAX_BUNDLES + 1}, "count"),
        ({"resources": BUNDLE, "placements": [{"agent_id": "x", "count": 1}]}, "placements"),
    ],
)
def test_invalid_reservation_is_refused_with_its_field(world, fields, field):
    with pytest.raises(InvalidValue) as caught:
        book(world, **{"hosts": ["a"], **fields})
    assert caught.value.field.startswith(field)


def test_names_are_unique_and_their_number_is_limited(world, monkeypatch):
    monkeypatch.setattr(reservations, "MAX_RESERVATIONS", 1)
    book(world, hosts=["a"])
    with pytest.raises(Conflict, match="already exists"):
        book(world, hosts=["b"])
    with pytest.raises(Conflict, match="the maximum"):
        book(world, "second", hosts=["b"])


# --- Later changes -------------------------------------------------------------------------------


def test_deleted_reservation_leaves_no_window_and_no_record(world):
    book(world, hosts=["a"])
    reservations.delete(world.cluster, "demo", lambda _: None, world.clock.now())
    world.stored()
    assert (windows(world, world.agents["a"]), "calendar/demo" in world.records) == ((), False)
    with pytest.raises(NotFound):
        reservations.delete(world.cluster, "demo", lambda _: None, world.clock.now())


def test_reservation_is_removed_at_its_end(world):
    book(world, hosts=["a"])
    world.advance(2 * HOUR - 1)
    assert status(world).active
    world.advance(1.1)
    world.stored()
    assert not world.cluster.calendar
    assert "calendar/demo" not in world.records
    assert ("calendar", "") not in world.cluster.timers


@pytest.mark.parametrize("cause", ["lost", "maintenance", "deactivated", "dedicated"])
def test_bundles_move_off_an_unusable_agent(world, cause):
    book(world, resources=BUNDLE, count=3)
    settle(world)
    c, now = world.cluster, world.clock.now()
    if cause == "lost":
        lose(world, "a")
    elif cause == "maintenance":
        maintain(world, "a", HOUR)
    elif cause == "deactivated":
        draining.deactivate(c, world.agents["a"].id, lambda _: None, now)
    else:
        world.core.set_policy("web", RolePolicy(agents=frozenset("a")), now)
    settle(world)
    assert (placed(world), status(world).missing) == ({"b": 1, "c": 2}, 0)
    assert [each for each in windows(world, world.agents["a"]) if each.name] == []


def test_bundles_stay_on_an_agent_that_is_only_disconnected(world):
    book(world, resources=BUNDLE)
    world.agents["a"].disconnect()
    settle(world)
    assert (placed(world), list(status(world).problems)) == ({"a": 1}, ["a is disconnected"])


def test_reservation_is_short_until_an_agent_has_room(world):
    book(world, resources=BUNDLE, count=5)
    lose(world, "a")
    assert (placed(world), status(world).missing) == ({"a": 1, "b": 2, "c": 2}, 1)
    assert list(status(world).problems) == ["a is unreachable"]
    assert report.count_short(world.cluster, world.clock.now()) == 1
    world.agent("d")
    settle(world)
    assert (placed(world), status(world).missing) == ({"b": 2, "c": 2, "d": 1}, 0)


def test_host_reservation_is_short_under_later_maintenance(world):
    book(world, hosts=["a", "b"])
    maintain(world, "a", HOUR)
    [problem] = status(world).problems
    assert problem.startswith("a has maintenance from")


def test_maintenance_that_has_ended_does_not_count_as_short(world):
    book(world, hosts=["a"], in_s=0)
    maintain(world, "a", 0, 60)
    assert report.count_short(world.cluster, world.clock.now()) == status(world).missing == 1
    world.advance(61)
    assert report.count_short(world.cluster, world.clock.now()) == status(world).missing == 0


def made_short(world, **consumers):
    plan = parser.load(plan_text(consumers, tables=GROUP))
    return list(report.made_short(world.cluster, plan, world.clock.now()))


def test_plan_that_gives_a_booked_host_to_another_consumer_makes_the_reservation_short(world):
    book(world, hosts=["a", "b"])
    assert made_short(world, web='owned_hosts = ["a"]', ml="") == [
        "advance reservation 'demo' would be short by 1 of 2: "
        "a belongs to role 'web' under the plan"
    ]
    assert made_short(world, web='owned_hosts = ["c"]', ml='owned_hosts = ["a"]') == []


def test_plan_makes_only_those_bundles_short_that_cannot_move(world):
    book(world, "first", resources="cpus:4")
    book(world, "second", resources="cpus:4")
    [text] = made_short(world, web='owned_hosts = ["a", "b"]', ml="")
    assert text.startswith("advance reservation 'second' would be short by 1 of 1: b belongs")
    assert placed(world, "first") == {"a": 1}


def test_new_leader_keeps_bundles_on_agents_that_have_yet_to_reregister(world):
    book(world, resources=BUNDLE)
    successor = world.successor()
    for name in "bc":
        world.agents[name].world = successor
        world.agents[name].register()
    successor.advance(30)
    assert list(status(successor).problems) == ["a has not re-registered yet"]
    world.agents["a"].world = successor
    world.agents["a"].register()
    assert len(windows(successor, world.agents["a"])) == 1


def test_new_leader_moves_bundles_off_an_agent_that_does_not_return(world):
    book(world, resources=BUNDLE)
    successor = world.successor()
    world.agents["b"].world = successor
    world.agents["b"].register()
    successor.advance(120)
    settle(successor)
    assert placed(successor) == {"b": 1}


def test_new_leader_skips_a_damaged_record_and_removes_an_ended_reservation(world):
    book(world, hosts=["a"])
    world.records["calendar/bad"] = cal.Reservation(name="bad").SerializeToString()
    world.clock.advance(3 * HOUR)
    successor = world.successor()
    settle(successor)
    assert not successor.cluster.calendar
    assert successor.cluster.counters["dropped/registry-record-damaged"] == 1


def test_reservation_without_an_end_lasts_until_it_is_deleted_and_survives_a_failover(world):
    given = reservation(world.clock.wall_s, hosts=["a"], in_s=0)
    given.ClearField("end")
    create = cal.Create(reservation=given)
    reservations.create(world.cluster, create, lambda _: None, world.clock.now())
    world.stored()
    world.advance(1000 * HOUR)
    assert [each.end_s for each in windows(world, world.agents["a"])] == [math.inf]
    with pytest.raises(Conflict, match="without an end"):
        book(world, "later", hosts=["a"], in_s=9000 * HOUR)
    assert world.successor().cluster.calendar.by_name["demo"].end_s == math.inf


def test_preemptible_task_is_not_in_the_way_of_a_new_reservation(world):
    framework, task = world.framework("f", role="other"), world.task("t", text="cpus:4;mem:32")
    world.stored()
    task.revocation_cost = 0
    framework.launch(next(each for each in framework.offers() if each.hostname == "a"), task)
    book(world, hosts=["a"])
    assert status(world).obstacle_count == 0
