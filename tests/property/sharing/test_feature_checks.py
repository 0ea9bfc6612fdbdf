"""The oracle's checks of pausing, windows, placement and restarts detect a faulty master."""

import pytest

from master.core.agents import maintenance
from master.core.calendar import reservations
from master.core.roles import places
from mesos_py.v1.agent_pb2 import Event
from tests.kit.sharing import cluster, schedulers
from tests.kit.sharing.runner import run
from tests.kit.sharing.scenario import HOUR_S, Fault, Job, Plan, Role, Scenario, Window

pytestmark = pytest.mark.long

MEDIUM, LARGE, ROOMY = (2, 4, 0), (4, 8, 0), (4, 16, 0)
SHORT = Job("bob", 2, start_s=600, run_s=(40,), limit_s=60)
BURST = Scenario((ROOMY,), (Job("ann", 4, scheduler="jobs", pausable=True), SHORT))
UNPAUSABLE = Scenario((ROOMY,), (Job("ann", 4, scheduler="jobs"), SHORT))
BACKLOG = Job("ann", 9, run_s=(1000,), limit_s=1001)
MAINTENANCE = Scenario((LARGE,), (BACKLOG,), windows=(Window((0,), 1500, 2000),))
RESERVATION = Scenario(
    (LARGE,),
    (Job("ann", 4), Job("bob", 2, role="lab", start_s=HOUR_S - 100)),
    windows=(Window((0,), HOUR_S, 2 * HOUR_S, "lab", announced_s=100),),
)
RACKS = Scenario(
    (MEDIUM,) * 4,
    (Job("ann", 2, MEDIUM, gang=True, same="require", scheduler="jobs", hosts=(0, 1, 3)),),
    racks=("r1", "r2", "r1", "r2"),
)
GPUS = Scenario(((8, 16, 4), MEDIUM), (Job("bob", 6, scheduler="transactions"),))
OWNED = Scenario((LARGE, LARGE), (Job("ann", 8),), (Role("web", hosts=(1,)),), plan=Plan())
PROMISE = Scenario(
    (LARGE,),
    (
        Job("ann", 1, run_s=(HOUR_S,), limit_s=HOUR_S + 1),
        Job("eve", 1, LARGE, start_s=10),
        Job("bob", 1, start_s=20),
    ),
    faults=(Fault(600, user="eve"),),
)


def do_nothing(*_):
    pass


def submitting(**fields):
    def apply(patch):
        def definition(work, original=schedulers._definition):
            return original(work) | fields

        patch.setattr(schedulers, "_definition", definition)

    return apply


def dropping_pauses(is_dropped):
    def apply(patch):
        def receive(agent, event, original=cluster.ModelAgent.receive):
            if event.type != Event.PAUSE_TASK or not is_dropped(event.pause_task):
                original(agent, event)

        patch.setattr(cluster.ModelAgent, "receive", receive)

    return apply


def with_gpu_capability(patch):
    def subscribe(scheduler, original=schedulers.ModelScheduler.subscribe):
        capabilities = scheduler._info.capabilities
        capabilities.add(type=scheduler._info.Capability.GPU_RESOURCES)
        original(scheduler)

    patch.setattr(schedulers.ModelScheduler, "subscribe", subscribe)


def without_owned_hosts(patch):
    def plan_file(state, original=cluster._plan_file):
        return original(state).replace("owned_hosts", "# owned_hosts")

    patch.setattr(cluster, "_plan_file", plan_file)


FAULTS = {
    "pause-is-permitted": (UNPAUSABLE, submitting(pausable=True)),
    "agent-is-not-overdrawn": (BURST, dropping_pauses(lambda pause: pause.seconds)),
    "pause-is-used": (BURST, dropping_pauses(lambda pause: not pause.seconds)),
    "window-is-respected": (
        MAINTENANCE,
        lambda patch: patch.setattr(maintenance, "update_schedule", do_nothing),
    ),
    "reservation-starts": (
        RESERVATION,
        lambda patch: patch.setattr(reservations, "create", do_nothing),
    ),
    "gang-has-one-rack": (RACKS, submitting(gang=True)),
    "gpu-agent-is-permitted": (GPUS, with_gpu_capability),
    "owned-host-is-respected": (OWNED, without_owned_hosts),
    "promise-is-kept": (PROMISE, lambda patch: patch.setattr(places, "recover", do_nothing)),
}


@pytest.mark.parametrize("rule", FAULTS)
def test_scenario_passes_but_fails_its_check_once_the_feature_is_broken(rule, monkeypatch):
    scenario, break_feature = FAULTS[rule]
    intact = run(scenario)
    break_feature(monkeypatch)
    broken = run(scenario)

    assert not intact.violation, intact.report()
    assert getattr(broken.violation, "rule", None) == rule, broken.report()
