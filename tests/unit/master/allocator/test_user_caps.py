"""The per-user caps of a role, for offers, the scheduling pass, transactions and ACCEPT."""

import pytest

from master.allocator.drf import DrfAllocator
from master.allocator.lottery import LotteryAllocator
from master.allocator.plan.allocator import PlanAllocator
from master.allocator.priority import PriorityAllocator
from master.allocator.user_caps import UserCaps
from mesos_py.model.task_units import UnitLabels
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.resources.wording import in_words
from mesos_py.scheduler.outcomes import never_arrived
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.job_world import world as job_world
from tests.kit.master.core import World
from tests.kit.master.plans import load_plan
from tests.kit.master.revocable import cluster, cpus_of, hog, holder, need, victims
from tests.kit.master.transactions import SharedFramework, reasons

TWO_CPUS = RolePolicy(user_limit={"cpus": 2000})
TWO_JOBS = RolePolicy(user_jobs=2)
each_cap = pytest.mark.parametrize("cap", [TWO_CPUS, TWO_JOBS], ids=["user_limit", "user_jobs"])


def planned(options=None):
    allocator = PlanAllocator(options)
    allocator.set_plan(load_plan({"lab": "", "hog": ""}, 'reclaim_delay = "0s"'))
    return allocator


@pytest.fixture(params=[DrfAllocator, PriorityAllocator, LotteryAllocator, planned])
def make(request):
    return request.param


def lab(make, cap, *sizes, running=2):
    """Return a harness in which the user `ann` runs tasks of one CPU on a0, and those tasks."""
    h = cluster(*sizes, make=make, policies={"lab": cap})
    holder(h, "old", "lab/a", user="ann")
    return h, h.fill("old", "a0", "cpus:1", running, role="lab/a", cost=None)


def submit(h, count=1, size="cpus:1", name="f", user="ann", **more):
    h.framework(name, "lab/b", user=user, needs=(need(size, count, "lab/b", **more),))


def booked(h):
    return sum(each.count for each in h.bookings())


# ---- Offers ------------------------------------------------------------------------


def test_offers_to_all_frameworks_of_a_user_stay_within_the_user_limit(make):
    h, _ = lab(make, TWO_CPUS, "cpus:4", "cpus:4", running=1)
    h.framework("f", "lab/b", user="ann")
    h.framework("g", "lab", user="ann")
    h.framework("other", "lab/b", user="bob")
    offered = cpus_of(h.cycles())
    assert offered.pop("other") == 2
    assert sum(offered.values()) == 1


@each_cap
def test_capped_user_gets_an_idle_agent_once_a_task_ends_on_another(make, cap):
    h, tasks = lab(make, cap, "cpus:2", "cpus:4")
    h.change_agent("a0", active=False)
    h.framework("f", "lab/b", user="ann")
    assert not h.cycle()
    skip = h.allocator.explain("f", h.cluster, h.now_s)[-1]
    assert skip.code == "limit"
    assert "role 'lab' limits each user to 2" in skip.message
    h.end(tasks[0])
    assert [grant.agent_id for grant in h.cycle()] == ["a1"]


def test_nearest_cap_applies_and_counts_only_its_own_subtree(make):
    h, _ = lab(make, TWO_CPUS, "cpus:8")
    h.rule("lab/b", user_limit={"cpus": 3000})
    h.framework("f", "lab/b", user="ann")
    assert cpus_of(h.cycles()) == {"f": 3}


@each_cap
def test_tasks_in_a_subrole_that_the_framework_has_left_still_count(cap):
    h, _ = lab(DrfAllocator, cap, "cpus:8")
    h.change_framework("old", roles=("lab/b",), suppressed=frozenset())
    assert not h.cycle()


def test_usage_is_not_read_while_no_cap_is_set(make, monkeypatch):
    monkeypatch.setattr(UserCaps, "_usage", lambda *_: pytest.fail("usage was read"))
    h, _ = lab(make, RolePolicy(), "cpus:4")
    submit(h, 5)
    assert cpus_of(h.cycle()) == {"f": 2}


# ---- The scheduling pass -------------------------------------------------------------


@each_cap
@pytest.mark.parametrize("running", [0, 1, 2, 3])
def test_user_preempts_and_books_only_up_to_the_cap(make, cap, running):
    h, _ = lab(make, cap, "cpus:16", running=running)
    hog(h, "a0", "cpus:1", 16 - running)
    submit(h, 4)
    submit(h, 4, name="g")
    for _ in range(3):
        h.round()
        h.advance(1.0)
    assert len(victims(h.open)) == booked(h) == max(0, 2 - running)
    assert not h.stopped


@each_cap
def test_capped_work_does_not_hold_up_another_user_of_the_role(make, cap):
    h, _ = lab(make, cap, "cpus:3")
    submit(h, size="cpus:2")
    assert not h.cycle()
    assert not h.bookings()
    submit(h, name="other", user="bob")
    assert cpus_of(h.cycle()) == {"other": 1}


@each_cap
@pytest.mark.parametrize("count", [0, 8], ids=["undeclared", "declared"])
def test_work_beyond_the_cap_does_not_reduce_the_shares_of_others(make, cap, count):
    h, _ = lab(make, cap, "cpus:16", running=1)
    submit(h, count)
    h.framework("hog", "hog", needs=(need("cpus:1", 16, "hog"),))
    h.cycle()
    shares = h.allocator.dry_pass(h.cluster, h.now_s).model.policy.pools[0].shares
    assert shares.path("hog", "hog")[-1].share["cpus"] >= 14_000


@pytest.mark.parametrize(
    ("cap", "size", "reason"),
    [
        (TWO_JOBS, "cpus:1", "role 'lab' limits each user to 2 running jobs"),
        (TWO_CPUS, "cpus:1", "role 'lab' limits each user to 2 CPUs"),
        (
            TWO_CPUS,
            "cpus:3",
            "it can never start: it needs 3 CPUs, and role 'lab' limits each user to 2 CPUs",
        ),
    ],
)
def test_reason_names_the_cap(make, cap, size, reason):
    h, _ = lab(make, cap, "cpus:8")
    submit(h, size=size)
    h.cycle()
    assert h.why("f") == [f"the next task of {in_words(Resources.parse(size))}: {reason} (limit)"]


@pytest.mark.parametrize(("running", "kind"), [(1, "gang"), (2, "service")])
def test_gang_needs_one_job_and_a_service_needs_none(make, running, kind):
    h, _ = lab(make, TWO_JOBS, "cpus:16", running=running)
    hog(h, "a0", "cpus:1", 16 - running)
    submit(h, 3, **{kind: True})
    for _ in range(4):  # A plan limits the kills per round.
        h.carry_out(h.round())
        h.advance(1.0)
    assert cpus_of(h.held) == {"f": 3}


@pytest.mark.parametrize(("members", "is_offered"), [(2, True), (3, False)])
def test_user_at_the_job_cap_may_complete_a_gang_but_not_start_another(members, is_offered):
    h, _ = lab(DrfAllocator, TWO_JOBS, "cpus:16", running=1)
    gangs = (need("cpus:1", 3, "lab", name="n", gang=True),) * 2
    h.framework("f", "lab", user="ann", needs=gangs)
    h.fill("f", "a0", "cpus:1", members, role="lab", need="n", gang="first")
    assert bool(h.cycle()) == is_offered


def test_lowering_a_cap_kills_nothing_and_removing_it_starts_the_waiting_work(make):
    h, _ = lab(make, TWO_CPUS, "cpus:4")
    submit(h, priority=5)
    h.rule("lab", user_limit={"cpus": 1000}, user_jobs=1)
    assert not h.round()
    h.rule("lab")
    assert "f" in cpus_of(h.cycle())


# ---- Launches ------------------------------------------------------------------------


def capped_world(make, cap):
    world = World(allocator=make())
    world.core.set_policy("lab", cap, world.clock.now())
    return world, world.agent(resources="cpus:16;mem:1024")


@each_cap
def test_transactions_of_one_user_stay_within_the_cap(make, cap):
    world, agent = capped_world(make, cap)
    f, g = SharedFramework(world, role="lab/a"), SharedFramework(world, role="lab/b")
    assert reasons(f.commit(*(f.claim(name, agent) for name in "123"))) == {"3": "LIMIT"}
    assert reasons(g.commit(g.claim("4", agent))) == {"4": "LIMIT"}
    agent.report("1", pb.TASK_FINISHED, f)
    assert g.commit(g.claim("4", agent)).launched == 1


@pytest.mark.parametrize(("kind", "jobs_left"), [("gang", 1), ("service", 2)])
def test_transaction_counts_a_declared_gang_once_and_a_service_never(make, kind, jobs_left):
    world, agent = capped_world(make, TWO_JOBS)
    f = SharedFramework(world, role="lab")
    size = Resources.parse("cpus:1;mem:32").to_proto()
    request = pb.Request(name="n", resources=size, count=3, **{kind: True})
    f.call(type=Call.REQUEST, request=Call.Request(requests=[request]))
    world.advance(1)
    claims = [f.claim(name, agent) for name in "123"]
    for claim in claims:
        UnitLabels("n", **{kind: "x"}).add_to(claim.task)
    assert f.commit(*claims, gang=True).launched == 3
    assert f.commit(*(f.claim(name, agent) for name in "456")).launched == jobs_left


def test_accept_drops_the_tasks_beyond_user_jobs_so_that_they_can_be_retried(make):
    world, _ = capped_world(make, TWO_JOBS)
    f = world.framework(role="lab/a")
    units = {"g1": {"gang": "g"}, "a": {}, "b": {}, "g2": {"gang": "g"}, "s": {"service": "s"}}
    tasks = [world.task(name) for name in units]
    for task in tasks:
        UnitLabels(**units[task.name]).add_to(task)
    f.launch(f.offers()[0], *tasks)
    (status,) = f.updates()
    assert never_arrived(status, ran=False)
    assert status.message == "role 'lab' limits each user to 2 running jobs"
    assert set(world.cluster.frameworks[f.id].tasks) == {"g1", "a", "g2", "s"}
    assert not f.offers()
    world.check()


def test_accept_drops_a_whole_task_group_that_exceeds_user_jobs():
    world, agent = capped_world(DrfAllocator, TWO_JOBS)
    f = world.framework(role="lab")
    operation = pb.Offer.Operation(type=pb.Offer.Operation.LAUNCH_GROUP)
    operation.launch_group.task_group.tasks.extend(world.task(name, agent.id) for name in "123")
    f.accept(f.offers(), [operation])
    assert [never_arrived(status, ran=False) for status in f.updates()] == [True] * 3


def test_job_scheduler_runs_a_gang_and_an_array_in_turn_beside_a_service():
    world = job_world.World()
    world.core.set_policy("*", RolePolicy(user_jobs=1), world.now())
    world.apply(job_world.batch(name="gang", command="run_s=20", instances=3, gang=True))
    world.run_for(5)
    world.apply(job_world.batch(name="array", command="run_s=20", instances=2))
    world.apply(job_world.service(name="web", instances=2))
    seen = []
    for _ in range(4):
        world.run_for(5)
        seen.append([len(world.alive(name)) for name in ("gang", "array", "web")])
        world.run_for(15)
    assert seen == [[3, 0, 2], [0, 1, 2], [0, 1, 2], [0, 0, 2]]
