"""CPU loans in the master's core: the ledger, expiry, reports of agents and failovers."""

import math

import pytest

from master.core.state.cluster import Options
from mesos_py.allocation import Freed
from mesos_py.errors import Conflict
from mesos_py.model.loans import PERIOD_S
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, TASK_RUNNING, TASK_STARTING
from mesos_py.model.task_units import UnitLabels
from mesos_py.model.whole_cores import WHOLE_CORES_LABEL
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.denials import caller_without
from tests.kit.master.scripted import ScriptedWorld

LONG = "cpus:4;mem:1024"
SHORT = "cpus:3;mem:32"
LIMIT_S = 7200.0
PAUSABLE = UnitLabels(pausable=True)


class Scene:
    """An agent whose four CPUs are held by the pausable task "long", and a waiting framework."""

    def __init__(self, labels=PAUSABLE, can_pause=True, state=TASK_RUNNING, extra_label=""):
        self.world = world = ScriptedWorld(Options(agent_ping_s=1e6, offer_timeout_s=0))
        self.agent = world.agent()
        if not can_pause:
            self.agent.slows_lenders = False
            self.agent.register()
        self.owner = world.framework("owner", failover_timeout=1e6)
        self.other = world.framework("other", failover_timeout=1e6)
        self.info = world.task("long", text=LONG)
        self.info.max_completion_time.nanoseconds = int(LIMIT_S * 1e9)
        labels.add_to(self.info)
        if extra_label:
            self.info.labels.labels.add(key=extra_label, value="true")
        self.owner.launch(world.grant(self.owner, self.agent, LONG), self.info)
        self.agent.report("long", state, self.owner, healthy=True)
        self.owner.take()
        self.agent.take()

    @property
    def free_cpus(self):
        self.world.check()
        return self.world.cluster.ledger.free(self.agent.id).scalar("cpus")

    @property
    def tenant(self):
        return self.world.cluster.ledger.tenants_of(self.owner.id)[0]

    def pause(self, seconds=600.0):
        self.world.pause(self.owner, self.agent, "long", seconds)
        return self.agent.pauses()

    def borrow(self):
        offer = self.world.grant(self.other, self.agent, SHORT)
        self.other.launch(offer, self.world.task("short", text=SHORT))
        self.agent.report("short", TASK_RUNNING, self.other)
        self.agent.take()

    def told(self):
        return [status.pause.paused for status in self.owner.updates()]

    def reported(self, **pause):
        """Return both tasks as the agent reports them when it registers."""
        long = self.agent.task("long", self.owner, TASK_RUNNING, LONG, labels=self.info.labels)
        if pause:
            long.pause.CopyFrom(pb.TaskPause(**pause))
        tasks = [long, self.agent.task("short", self.other, TASK_RUNNING, SHORT)]
        return {"tasks": tasks, "frameworks": [self.owner.info, self.other.info]}


@pytest.fixture
def scene():
    scene = Scene()
    yield scene
    scene.world.check()


def test_paused_task_lends_its_cpus_and_keeps_its_allocation(scene):
    scene.world.script.received.clear()
    [command] = scene.pause()
    assert (command.seconds, command.message) == (pytest.approx(600), "for a test")
    ledger = scene.world.cluster.ledger
    assert ledger.free(scene.agent.id) == Resources.parse("cpus:4;mem:3072")
    assert ledger.held(scene.owner.id, "*") == Resources.parse(LONG).scalars
    assert Freed(scene.agent.id) in scene.world.script.received
    now_s = scene.world.clock.monotonic_s
    assert ledger.paused() == [scene.tenant]
    assert scene.tenant.paused_since_s == pytest.approx(now_s)
    assert scene.tenant.resumes_s == pytest.approx(now_s + 600)


def test_resume_postpones_the_time_limit(scene):
    until_s = scene.tenant.until_s
    scene.pause()
    scene.world.advance(100)
    assert scene.tenant.until_s == until_s
    [command] = scene.pause(None)
    assert command.seconds == 0
    assert scene.tenant.paused_s == pytest.approx(100, abs=0.1)
    assert scene.tenant.until_s == pytest.approx(until_s + scene.tenant.paused_s)
    assert (scene.tenant.paused_since_s, scene.tenant.resumes_s) == (None, math.inf)
    assert (scene.free_cpus, scene.world.cluster.ledger.paused()) == (0, [])


def test_scheduler_learns_of_pauses_without_losing_the_health(scene):
    scene.pause()
    [status] = scene.owner.updates()
    assert (status.state, status.source) == (TASK_RUNNING, pb.TaskStatus.SOURCE_MASTER)
    assert (status.pause.paused, status.healthy, status.uuid) == (True, True, b"")
    assert status.message == "Lending its CPUs for a test"
    scene.pause(900)
    assert scene.told() == []
    assert scene.owner.reconcile()[0].pause.left_seconds == pytest.approx(900)
    scene.agent.report("long", TASK_RUNNING, scene.owner, healthy=False)
    assert scene.told() == [True]
    scene.pause(None)
    [status] = scene.owner.updates()
    assert (status.pause.paused, status.healthy) == (False, False)


@pytest.mark.parametrize(
    "settings",
    [
        {"labels": UnitLabels()},
        {"labels": UnitLabels(pausable=True, service="db")},
        {"can_pause": False},
        {"state": TASK_STARTING},
    ],
)
def test_task_that_cannot_pause_is_left_alone(settings):
    scene = Scene(**settings)
    assert not scene.tenant.can_pause
    assert (scene.pause(), scene.free_cpus) == ([], 0)


def test_task_with_exclusive_cores_cannot_pause():
    scene = Scene(extra_label=WHOLE_CORES_LABEL)
    assert not scene.tenant.can_pause


def test_can_pause_follows_the_task_state_and_the_connection():
    scene = Scene(state=TASK_STARTING)
    assert not scene.tenant.can_pause
    scene.agent.report("long", TASK_RUNNING, scene.owner)
    assert scene.tenant.can_pause
    scene.agent.disconnect()
    assert not scene.tenant.can_pause


def test_resume_overdraws_the_agent_until_the_borrower_ends(scene):
    scene.pause()
    scene.borrow()
    scene.pause(None)
    assert (scene.free_cpus, scene.world.cluster.ledger.overdrawn(scene.agent.id)) == (0, 3000)
    scene.agent.report("short", TASK_FINISHED, scene.other)
    assert (scene.free_cpus, scene.world.cluster.ledger.overdrawn(scene.agent.id)) == (0, 0)


def test_resume_rescinds_only_offers_of_the_lent_cpus(scene):
    scene.pause()
    cpus = scene.world.grant(scene.other, scene.agent, SHORT)
    memory = scene.world.grant(scene.other, scene.agent, "mem:64")
    scene.pause(None)
    events = [e for e in scene.other.take() if e.type == sched.Event.RESCIND]
    assert [event.rescind.offer_id for event in events] == [cpus.id]
    assert list(scene.world.cluster.offers) == [memory.id.value]


def test_end_of_a_paused_task_keeps_offers_of_its_cpus(scene):
    scene.pause()
    offer = scene.world.grant(scene.other, scene.agent, SHORT)
    scene.agent.report("long", TASK_KILLED, scene.owner)
    assert (scene.free_cpus, list(scene.world.cluster.offers)) == (1, [offer.id.value])


def test_loan_ends_by_itself_and_is_bounded(scene):
    [command] = scene.pause(1e9)
    assert command.seconds == pytest.approx(PERIOD_S)
    scene.world.advance(PERIOD_S + 1)
    assert (scene.free_cpus, scene.told()) == (0, [True, False])
    assert scene.tenant.paused_s == pytest.approx(PERIOD_S)


@pytest.mark.parametrize("killer", ["scheduler", "operator", "revocation", "teardown"])
def test_kill_ends_the_loan(scene, killer):
    scene.pause()
    scene.borrow()
    core, now = scene.world.core, scene.world.clock.now()
    if killer == "scheduler":
        scene.owner.kill("long")
    elif killer == "operator":
        core.kill_task(core.cluster.frameworks[scene.owner.id].tasks["long"], None, now)
    elif killer == "revocation":
        scene.world.revoke(scene.owner, scene.agent, LONG, "long")
        scene.world.advance(10)
    else:
        core.teardown(scene.owner.id, now)
    assert (scene.free_cpus, core.cluster.ledger.paused()) == (0, [])
    scene.agent.report("long", TASK_KILLED, scene.owner)
    assert scene.free_cpus == 1


def test_lost_work_excludes_the_cpus_of_a_pause(scene):
    scene.pause()
    scene.world.advance(100)
    reason = pb.TaskStatus.REASON_CONTAINER_PREEMPTED
    scene.agent.report("long", TASK_KILLED, scene.owner, reason=reason)
    lost = scene.world.cluster.revocations.lost_seconds
    assert (lost["cpus"], lost["mem"] / 1024) == pytest.approx((0, 100), abs=0.1)


@pytest.mark.parametrize("seconds", [math.nan, -5.0, math.inf])
def test_invalid_times_of_an_agent_stay_finite(scene, seconds):
    scene.agent.register(**scene.reported(total_seconds=seconds, recent_seconds_ago=[seconds] * 3))
    assert 0 <= scene.tenant.paused_s < math.inf


def test_lent_cpus_cannot_be_reserved(scene):
    scene.pause()
    operation = pb.Offer.Operation(type=pb.Offer.Operation.RESERVE)
    [resource] = Resources.parse("cpus:2").to_proto()
    reserved = operation.reserve.resources.add()
    reserved.CopyFrom(resource)
    reserved.reservations.add(type=pb.Resource.ReservationInfo.DYNAMIC, role="web")
    with pytest.raises(Conflict, match="while a task on the agent lends"):
        scene.world.core.operate(scene.agent.id, operation, scene.world.clock.now())


def test_reregistration_keeps_a_pause(scene):
    scene.pause()
    scene.borrow()
    scene.agent.disconnect()
    pause = {"paused": True, "total_seconds": 50, "current_seconds": 20, "left_seconds": 500}
    scene.agent.register(**scene.reported(**pause))
    assert (scene.free_cpus, scene.tenant.paused_s, scene.told()) == (1, 30, [True])
    scene.world.advance(501)
    assert scene.free_cpus == 0


def test_agent_that_freezes_lenders_is_told_to_thaw_them(scene):
    scene.pause()
    scene.borrow()
    scene.agent.disconnect()
    scene.agent.slows_lenders = False
    events = scene.agent.register(**scene.reported(paused=True, left_seconds=500))
    assert [e.pause_task.seconds for e in events if e.type == agent_pb2.Event.PAUSE_TASK] == [0]
    assert scene.free_cpus == 0


def test_agent_that_missed_the_pause_reregisters_overdrawn(scene):
    scene.pause()
    scene.borrow()
    scene.agent.register(**scene.reported())
    assert (scene.free_cpus, scene.told()) == (0, [True, False])


@pytest.mark.parametrize(("paused", "free_cpus"), [(True, 1), (False, 0)])
def test_new_leader_accepts_tasks_that_exceed_the_agents_cpus(scene, paused, free_cpus):
    report = scene.reported(paused=paused, total_seconds=40, current_seconds=0, left_seconds=90)
    scene.world = scene.agent.world = scene.world.successor()
    [registered, *_] = scene.agent.register(**report)
    assert registered.registered.accepts_pauses
    assert (scene.free_cpus, scene.tenant.paused_s) == (free_cpus, 40)


def test_agent_is_refused_if_no_pausable_task_explains_its_overdraft():
    scene = Scene(labels=UnitLabels())
    [refused] = scene.agent.register(**scene.reported())
    assert "tasks on the agent use 7 cpus, it has 4" in refused.refused.message


def test_unreachable_agent_ends_its_pauses(scene):
    scene.pause()
    scene.agent.disconnect()
    scene.world.advance(100)
    assert scene.world.cluster.ledger.paused() == []
    scene.agent.register(**scene.reported(paused=True, left_seconds=400))
    assert scene.free_cpus == 1


def test_new_leader_learns_the_loans_of_the_last_hour(scene):
    report = scene.reported(total_seconds=300, recent_seconds_ago=[400, 100])
    scene.world = scene.agent.world = scene.world.successor()
    scene.agent.register(**report)
    now_s = scene.world.clock.monotonic_s
    assert scene.tenant.recent_loans == (pytest.approx((now_s - 400, now_s - 100), abs=0.1),)


@pytest.mark.parametrize("device", ["gpus", "fpgas"])
def test_task_with_devices_never_lends(device):
    scene = Scene()
    task = scene.world.cluster.frameworks[scene.owner.id].tasks["long"]
    task.resources += Resources.parse(f"{device}:1")
    assert not scene.tenant.can_pause


@pytest.mark.parametrize("hidden", ["secret", "another"])
def test_reason_for_a_pause_names_only_roles_that_the_owner_may_view(hidden):
    scene = Scene()
    caller = caller_without(Action.VIEW_ROLES, on=[hidden])
    scene.world.cluster.frameworks[scene.owner.id].caller = caller
    scene.world.pause(scene.owner, scene.agent, "long", 600, reason="for role 'secret'")
    assert ("secret" in scene.owner.updates()[0].pause.message) == (hidden != "secret")
