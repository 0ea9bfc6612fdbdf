"""The effects of the maintenance schedule and of machines that are down."""

import pytest

from master.core.agents import maintenance
from master.core.state.cluster import Options
from mesos_py.errors import Conflict, InvalidValue
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import maintenance_pb2 as mt
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.operators import Operator, machine, window
from tests.kit.master.scenes import PARTITION_AWARE

Event = agent_pb2.Event
AT = 2e9
STATUS = mt.InverseOfferStatus


class Scene:
    """Two agents, and a framework with a task on web1."""

    def __init__(self, aware=False):
        self.world = World(Options(durable=True))
        self.operator = Operator(self.world)
        self.framework = self.world.framework(
            failover_timeout=1e6, capabilities=[PARTITION_AWARE] if aware else []
        )
        self.agent = self.world.agent("web1")
        self.framework.start("t1")
        self.agent.report("t1", pb.TASK_RUNNING, self.framework)
        self.other = self.world.agent("web2")
        self.agent.take()
        self.framework.take()

    def schedule(self, *windows):
        done = self.operator.schedule(*windows)
        self.world.stored()
        assert len(done) == 1

    def down(self):
        self.schedule(window("web1", start_s=AT))
        self.framework.offers()
        self.framework.take()
        self.operator.start(machine("web1"))
        self.world.stored()

    def record(self):
        value = self.world.records.get("maintenance")
        return None if value is None else reg.Maintenance.FromString(value)

    def offers(self):
        """Return the offers since the last call, by hostname."""
        return {offer.hostname: offer for offer in self.framework.offers()}

    def register(self, **what):
        events = self.agent.register(**what)
        self.world.stored()
        return events + self.agent.take_registration()

    def running(self):
        task = self.agent.task("t1", self.framework, pb.TASK_RUNNING)
        return {"tasks": [task], "frameworks": [self.framework.info]}


@pytest.fixture
def scene():
    made = Scene()
    yield made
    made.world.check()


# ---- The schedule ----------------------------------------------------------------------------


def test_maintenance_schedule_has_no_effect_until_it_is_persisted(scene):
    scene.offers()
    done = scene.operator.schedule(window("web1"))
    assert (done, scene.framework.kinds(), scene.record()) == ([], [], None)
    scene.world.stored()
    assert len(done) == 1
    assert scene.framework.kinds() == ["RESCIND"]
    assert [each.mode for each in scene.record().machines] == [pb.MachineInfo.DRAINING]


def test_scheduled_machines_offer_is_rescinded_and_reissued_with_unavailability(scene):
    before = scene.offers()
    assert set(before) == {"web1", "web2"}
    assert not before["web1"].HasField("unavailability")
    scene.schedule(window("WEB1", start_s=AT, duration_s=60))
    [event] = scene.framework.take()
    assert event.rescind.offer_id == before["web1"].id
    after = scene.offers()
    assert set(after) == {"web1"}
    assert after["web1"].unavailability.start.nanoseconds == AT * 10**9
    assert after["web1"].unavailability.duration.nanoseconds == 60 * 10**9


def test_maintenance_schedule_update_leaves_offers_of_unaffected_agents_alone(scene):
    scene.schedule(window("web1"))
    scene.offers()
    scene.schedule(window("web1"), window("web9"))
    assert scene.framework.kinds() == []


def test_machine_removed_from_the_maintenance_schedule_is_offered_without_unavailability(scene):
    scene.schedule(window("web1"))
    scene.offers()
    scene.schedule()
    assert "RESCIND" in scene.framework.kinds()
    assert not scene.offers()["web1"].HasField("unavailability")
    assert scene.record() is None


def test_agent_registering_on_a_machine_scheduled_for_maintenance_gets_its_unavailability(scene):
    scene.schedule(window("web3"))
    scene.world.agent("web3")
    assert scene.offers()["web3"].HasField("unavailability")


def test_start_of_the_maintenance_window_does_not_shut_down_the_agent(scene):
    scene.offers()
    scene.schedule(window("web1", start_s=scene.world.clock.wall_s + 5, duration_s=5))
    scene.offers()
    scene.framework.take()
    for _ in range(20):
        scene.world.advance(1)
        scene.agent.pong()
        scene.other.pong()
    assert scene.agent.orders() == []
    assert scene.world.cluster.agents[scene.agent.id].connected


def test_maintenance_calls_see_earlier_changes_that_are_not_yet_persisted(scene):
    scene.operator.schedule(window("web1"))
    done = scene.operator.start(machine("web1"))
    with pytest.raises(InvalidValue, match="already down"):
        scene.operator.start(machine("web1"))
    assert (done, scene.agent.orders()) == ([], [])
    scene.world.stored()
    assert len(done) == 1


def test_invalid_maintenance_schedule_is_rejected_without_a_registry_write(scene):
    with pytest.raises(InvalidValue):
        scene.operator.schedule(window())
    assert scene.world.outbox.writes == []


def test_agent_in_the_maintenance_schedule_cannot_be_drained(scene):
    scene.schedule(window("web1"))
    with pytest.raises(Conflict, match="its machine is in the maintenance schedule"):
        scene.operator.drain(scene.agent)
    scene.operator.deactivate(scene.agent)
    scene.world.stored()


def test_maintenance_schedule_survives_master_failover(scene):
    scene.schedule(window("web1"))
    successor = scene.world.successor()
    scene.world = scene.agent.world = scene.framework.world = successor
    scene.framework.subscribe()
    scene.agent.register(**scene.running())
    successor.advance(11)
    offer = scene.offers().get("web1")
    assert offer is None or offer.HasField("unavailability")
    assert successor.cluster.agents[scene.agent.id].unavailability is not None
    with pytest.raises(Conflict, match="maintenance schedule"):
        Operator(successor).drain(scene.agent)


def test_corrupt_maintenance_record_is_skipped_on_recovery(scene):
    scene.world.records["maintenance"] = b"\xff"
    successor = scene.world.successor()
    assert [reason for reason, _ in successor.outbox.drops] == ["registry-record-damaged"]
    assert not successor.cluster.machines


# ---- Down ------------------------------------------------------------------------------------


@pytest.mark.parametrize("aware", [False, True])
def test_machine_down_shuts_down_its_agents_and_loses_their_tasks(aware):
    scene = Scene(aware)
    scene.down()
    assert scene.agent.orders() == ["SHUTDOWN"]
    assert scene.agent.id not in scene.world.cluster.agents
    kinds = scene.framework.take()
    [status] = [each.update.status for each in kinds if each.HasField("update")]
    assert (status.state, status.reason) == (pb.TASK_LOST, pb.TaskStatus.REASON_AGENT_REMOVED)
    assert "down for maintenance" in status.message
    assert status.machine_down
    assert scene.other.id in scene.world.cluster.agents
    assert f"agent/{scene.agent.id}" not in scene.world.records
    assert [each.mode for each in scene.record().machines] == [pb.MachineInfo.DOWN]
    scene.world.check()


def test_shutdown_order_for_maintenance_has_a_typed_cause(scene):
    scene.down()
    assert [each.shutdown.machine_down for each in scene.agent.take()] == [True]


def test_machine_down_has_no_effect_until_it_is_persisted(scene):
    scene.schedule(window("web1"))
    scene.agent.take()
    scene.operator.start(machine("web1"))
    assert scene.agent.orders() == []
    assert scene.agent.id in scene.world.cluster.agents
    scene.world.stored()


def test_registration_on_a_down_machine_gets_a_retryable_refusal(scene):
    scene.down()
    scene.agent.info.ClearField("id")
    [event] = scene.register()
    refused = event.refused
    assert (refused.code, refused.final, refused.shut_down) == ("machine-down", False, False)
    assert "machine web1 is down for maintenance" in refused.message


def test_agent_with_running_tasks_on_a_down_machine_is_shut_down(scene):
    scene.down()
    [event] = scene.register(**scene.running())
    assert (event.refused.final, event.refused.shut_down) == (True, True)


def test_agent_with_only_terminal_tasks_on_a_down_machine_may_retry_registration(scene):
    scene.down()
    ended = scene.agent.task("t1", scene.framework, pb.TASK_KILLED)
    [event] = scene.register(tasks=[ended], frameworks=[scene.framework.info])
    assert (event.refused.final, event.refused.shut_down) == (False, False)


def test_agent_is_not_shut_down_before_machine_down_is_persisted(scene):
    scene.schedule(window("web1"))
    scene.agent.disconnect()
    scene.operator.start(machine("web1"))
    [event] = scene.agent.register(**scene.running())
    assert (event.refused.final, event.refused.shut_down) == (False, False)
    scene.world.stored()


def test_pending_agent_admission_is_refused_when_the_machine_goes_down(scene):
    scene.schedule(window("web1"))
    scene.agent.disconnect()
    scene.world.advance(75)
    scene.world.stored()
    assert scene.agent.register() == []
    scene.operator.start(machine("web1"))
    scene.world.stored()
    [event] = scene.agent.take()
    assert event.type == Event.REFUSED
    cluster = scene.world.cluster
    assert scene.agent.id not in cluster.agents
    assert scene.agent.id not in cluster.expected
    assert f"agent/{scene.agent.id}" not in scene.world.records


def test_machine_down_removes_its_agents_expected_after_failover(scene):
    scene.schedule(window("web1"))
    successor = scene.world.successor()
    Operator(successor).start(machine("web1"))
    successor.stored()
    assert scene.agent.id not in successor.cluster.expected
    assert scene.other.id in successor.cluster.expected
    assert f"agent/{scene.agent.id}" not in successor.records
    successor.check()


def test_machine_down_keeps_the_record_of_an_agent_marked_gone(scene):
    scene.operator.mark_gone(scene.agent)
    scene.schedule(window("web1"))
    scene.operator.start(machine("web1"))
    scene.world.stored()
    assert f"agent/{scene.agent.id}" in scene.world.records


def test_new_leader_also_refuses_agents_on_a_down_machine(scene):
    scene.down()
    scene.world = scene.agent.world = scene.world.successor()
    [event] = scene.register()
    assert event.refused.code == "machine-down"


# ---- Up again --------------------------------------------------------------------------------


def test_agents_can_register_once_machine_up_is_persisted(scene):
    scene.down()
    done = scene.operator.stop(machine("web1"))
    assert (done, scene.agent.register()) == ([], [])
    scene.world.stored()
    assert len(done) == 1
    assert scene.record() is None
    assert scene.agent.take_registration()[0].type == Event.REGISTERED
    scene.framework.take()
    assert not scene.offers()["web1"].HasField("unavailability")


# ---- Status ----------------------------------------------------------------------------------


def test_maintenance_status_lists_draining_and_down_machines(scene):
    scene.schedule(window("web1"), window("web9"))
    scene.operator.start(machine("web9"))
    scene.world.stored()
    status = maintenance.status(scene.world.cluster)
    assert [each.id.hostname for each in status.draining_machines] == ["web1"]
    assert [each.hostname for each in status.down_machines] == ["web9"]
