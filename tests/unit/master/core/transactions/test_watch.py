"""The cell-state stream."""

from master.core.state.cluster import Options
from master.core.transactions import watch
from mesos_py.allocation import Outlook
from mesos_py.model.task_states import TASK_FINISHED
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1.cell_pb2 import Watch
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.master.core import World
from tests.kit.master.operators import Operator, window
from tests.kit.master.transactions import INTERVAL_S, SharedFramework


def test_cell_snapshot_is_paged_and_ready_only_when_complete(monkeypatch):
    monkeypatch.setattr(watch, "MAX_ROWS", 2)
    world = World()
    agents = [world.agent(rack=str(n)) for n in range(5)]
    f = SharedFramework(world)
    rounds = []
    for _ in range(2):
        world.advance(0.001)
        rounds.append(([len(update.agent_ids) for update in f.receive()], f.replica.ready))
    assert rounds == [([2, 2], False), ([1], True)]
    assert {a.id: a.info.attributes[0].text.value for a in f.view()} == {
        agent.id: str(n) for n, agent in enumerate(agents)
    }


def test_cell_watcher_sees_a_maintenance_window_added_and_removed():
    world = World()
    world.agent()
    f, operator = SharedFramework(world), Operator(world)
    (agent,) = f.view()
    seen = []
    for windows in ([window(agent.hostname, start_s=2e9)], []):
        operator.schedule(*windows)
        world.stored()
        world.advance(INTERVAL_S)
        f.receive()
        seen += [each.unavailability is not None for each in f.view()]
    assert seen == [True, False]


def test_gpu_agents_are_offered_to_all_frameworks_if_the_gpu_filter_is_off():
    for is_filtered in (True, False):
        world = World(Options(filter_gpu_resources=is_filtered))
        world.agent("g", "cpus:2;mem:1024;gpus:2")
        world.agent("c", "cpus:2;mem:1024")
        assert len(world.framework().offers()) == (1 if is_filtered else 2)


def test_empty_cluster_yields_an_empty_cell_snapshot():
    assert SharedFramework(World()).view().agents == {}


def test_slow_cell_watcher_gets_one_merged_update():
    world = World()
    a, f, slow = world.agent(), SharedFramework(world), SharedFramework(world)
    world.advance(INTERVAL_S)
    for number in range(50):
        f.commit(f.claim(str(number), a))
        a.report(str(number), TASK_FINISHED, f)
        passing = world.agent()
        world.advance(INTERVAL_S)
        passing.call(type=agent_pb2.Call.UNREGISTER)
        world.stored()
        world.advance(INTERVAL_S)
    f.commit(f.claim("last", a, "cpus:3"))
    assert list(world.cluster.transactions.watchers[slow.id].backlog) == [a.id]
    assert len(slow.receive()) == 1
    assert [agent.free for agent in slow.view()] == [Resources.of(cpus=1, mem=4096)]


def test_offers_do_not_change_the_cell_view():
    world = World()
    a, f = world.agent(), SharedFramework(world)
    before = f.view()
    other = world.framework()
    assert other.offers()
    assert f.view() is before
    assert SharedFramework(world).view().agents[a.id].free == before.agents[a.id].total


def test_cell_view_reflects_agent_and_role_policy_changes():
    world = World()
    f = SharedFramework(world)
    f.view()
    a = world.agent("one", "cpus:2;cpus(ads):1;ports:[1-9]")
    assert f.view().agents[a.id].free == Resources.parse_reserved("cpus:2;cpus(ads):1;ports:[1-9]")
    world.core.set_policy("ads", RolePolicy(agents=frozenset({"one"})), world.clock.now())
    assert f.view().agents[a.id].roles == ()
    a.disconnect()
    assert f.view().agents[a.id].inactive == "the agent is disconnected"
    world.advance(80)
    world.stored()
    assert f.view().agents == {}


def test_stopping_the_last_cell_watch_disables_change_tracking():
    world = World()
    f = SharedFramework(world)
    f.call(type=Call.WATCH_CELL, watch_cell=Watch(stop=True))
    world.agent()
    assert f.view() is None
    assert world.cluster.ledger.changed is None


def set_outlooks(world, outlooks):
    """Have the allocator report these outlooks from its next cycle on."""
    world.cluster.allocator.outlooks = lambda: outlooks
    world.cluster.request_allocation(world.clock.now())
    world.advance(INTERVAL_S)


def test_outlook_is_sent_to_its_framework_only_and_only_when_it_changes():
    world = World()
    agent, f, other = world.agent(), SharedFramework(world), SharedFramework(world)
    outlook = Outlook({"web": {agent.id: 2}}, frozenset({"train"}))
    assert f.view().outlook == other.view().outlook == Outlook()

    set_outlooks(world, {f.id: outlook})
    assert (f.view().outlook, other.view().outlook) == (outlook, Outlook())

    set_outlooks(world, {f.id: Outlook({"web": {agent.id: 2}}, frozenset({"train"}))})
    world.agent()
    world.advance(INTERVAL_S)
    assert [update.HasField("outlook") for update in f.receive()] == [False]
    assert f.view().outlook == outlook

    set_outlooks(world, {})
    assert f.view().outlook == Outlook()


def test_new_snapshot_repeats_the_outlook():
    world = World()
    f, outlook = SharedFramework(world), Outlook(blocked=frozenset({"train"}))
    set_outlooks(world, {f.id: outlook})
    f.view()

    f.call(type=Call.WATCH_CELL, watch_cell=Watch())

    assert f.view().outlook == outlook


def test_launch_withdraws_the_bookings_on_its_agent_until_the_next_cycle():
    world = World()
    a, b, f = world.agent("a"), world.agent("b"), SharedFramework(world)
    outlook = Outlook({"web": {a.id: 2, b.id: 1}}, frozenset({"web"}))
    set_outlooks(world, {f.id: outlook})
    f.view()

    f.commit(f.claim("t", a))

    assert f.replica.view().outlook == Outlook({"web": {b.id: 1}}, frozenset({"web"}))
    assert f.view().outlook == outlook


def test_only_the_owner_of_an_ended_task_learns_of_its_slot_before_the_interval():
    world = World()
    a, f, other = world.agent(), SharedFramework(world), SharedFramework(world)
    other.view()
    f.view()
    f.commit(f.claim("t", a))
    world.advance(0)
    assert (len(f.receive()), len(other.receive())) == (1, 1)

    a.report("t", TASK_FINISHED, f)
    world.advance(0)
    assert (len(f.receive()), len(other.receive())) == (1, 0)
    assert f.replica.view().agents[a.id].free == other.view().agents[a.id].free
