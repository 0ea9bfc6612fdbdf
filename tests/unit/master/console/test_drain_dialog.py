"""What the master says before a drain, to `drain --dry-run` and to the console's dialog."""

import math

import pytest

from master.console.wording import sentence
from mesos_py.errors import Conflict, Forbidden, InvalidValue
from mesos_py.model.task_units import UnitLabels
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.operator_pb2 import Call
from tests.kit.denials import caller_without
from tests.kit.master.dialogs import send


@pytest.fixture
def lab(scene):
    scene.agents = {name: scene.world.agent(name, "cpus:8;gpus:2") for name in "ab"}
    return scene


def launch(lab, name, host, cpus, *, service=False, **fields):
    """Run a task in a framework of the same name."""
    framework = lab.world.framework(name, capabilities=[{"type": "GPU_RESOURCES"}])
    task = lab.world.task(name, cpus=cpus)
    task.MergeFrom(pb.TaskInfo(**fields))
    UnitLabels(service=name * service).add_to(task)
    offers = {each.hostname: each for each in framework.offers()}
    framework.launch(offers.pop(host), task, refuse_s=1e6)
    framework.call(type="SUPPRESS")
    framework.decline(*offers.values(), refuse_s=1e6)
    lab.agents[host].report(name, pb.TASK_RUNNING, framework)


async def lines(lab, within_s=900, caller=UNRESTRICTED):
    question = {"agent_id": {"value": lab.agents["a"].id}, "deadline_seconds": within_s}
    call = Call(type=Call.CHECK_DRAIN, check_drain=question)
    return list((await lab.service.answer(call, caller)).check_drain.lines)


async def page(lab):
    return await lab.page("agent", id=lab.agents["a"].id)


async def drain(lab, **options):
    return await send(lab, "drain", (await page(lab))["params"], **options)


@pytest.mark.parametrize(
    ("cpus", "fields", "outcome"),
    [
        (1, {}, "moves"),
        (2, {"revocation_cost": 0}, "preempts preemptible work"),
        (2, {}, "finds no room elsewhere, so it stops within 15 min"),
        (2, {"service": True}, "finds no room elsewhere, so it stops within 15 min"),
    ],
)
async def test_service_moves_preempts_or_stops_depending_on_the_other_agent(
    lab, cpus, fields, outcome
):
    launch(lab, "web", "a", 3, service=True)
    launch(lab, "other", "b", cpus, **fields)
    [line] = await lines(lab)
    assert line.startswith(f"the drain {outcome} ")
    assert line.endswith("1 task: web of nobody (1 task)")


async def test_batch_task_is_stopped_at_the_deadline_unless_its_limit_ends_in_time(lab):
    launch(lab, "long", "a", 1)
    launch(lab, "short", "a", 1, max_completion_time={"nanoseconds": 600 * 10**9})
    assert await lines(lab) == [
        "the drain waits for the time limit of 1 task: short of nobody (1 task)",
        "the drain waits up to 15 min for, and then stops, 1 task: long of nobody (1 task)",
    ]


async def test_drain_without_a_deadline_announces_no_stop(lab):
    launch(lab, "train", "a", 1)
    launch(lab, "web", "a", 3, service=True)
    launch(lab, "full", "b", 8)
    assert await lines(lab, math.inf) == [
        "the drain waits, without a deadline, for 1 task: train of nobody (1 task)",
        "the drain finds no room elsewhere yet, so it waits for --deadline or --force to stop "
        "1 task: web of nobody (1 task)",
    ]


async def test_service_with_a_named_volume_is_not_announced_to_move(lab):
    source = {"type": "DOCKER_VOLUME", "docker_volume": {"name": "pages"}}
    volume = {"container_path": "/pages", "mode": "RW", "source": source}
    launch(lab, "wiki", "a", 1, service=True)
    [task] = (t for f in lab.world.cluster.frameworks.values() for t in f.tasks.values())
    task.extras.container.volumes.add(**volume)
    [line] = await lines(lab)
    assert line.startswith("the drain stops, or moves if its named volumes are caches, 1 task")


async def test_preview_only_counts_the_tasks_that_the_caller_may_not_view(lab):
    launch(lab, "secret", "a", 1)
    assert await lines(lab, caller=caller_without(Action.VIEW_TASKS)) == [
        "the drain affects 1 task that you may not view"
    ]


async def test_dialog_shows_the_lines_of_the_command_and_changes_nothing(lab):
    assert await drain(lab, dry=True) == ["The drain stops nothing."]
    launch(lab, "train", "a", 1)
    expected = list(map(sentence, await lines(lab, 7200)))
    assert await drain(lab, dry=True, deadline="2h") == expected
    assert (await page(lab))["state"] == "active"


async def test_repeated_drain_keeps_its_deadline_until_it_is_removed(lab):
    launch(lab, "train", "a", 1)
    await drain(lab, deadline="2h")
    assert "keeps its deadline" in (await drain(lab, grace="30s"))[-1]
    assert (await page(lab))["outage"]["reason"] == (
        "Its drain waits for 1 batch task to end. In 2 h, it stops what is left."
    )
    await drain(lab, no_deadline="on")
    assert "There is no deadline" in (await page(lab))["outage"]["reason"]
    config = lab.world.cluster.agents[lab.agents["a"].id].drain.config
    assert config.max_grace_period.nanoseconds == 30 * 10**9


@pytest.mark.parametrize(
    "fields",
    [
        {"deadline": "soon"},
        {"deadline": "400d"},
        {"deadline": "1h", "no_deadline": "on"},
        {"grace": "-1s"},
    ],
)
async def test_dry_run_refuses_an_invalid_field(lab, fields):
    with pytest.raises(InvalidValue):
        await drain(lab, dry=True, **fields)


async def test_dry_run_refuses_a_caller_without_the_right_and_a_stale_page(lab):
    with pytest.raises(Forbidden):
        await drain(lab, dry=True, caller=caller_without(Action.DRAIN_AGENTS))
    params = (await page(lab))["params"]
    await send(lab, "deactivate", params)
    with pytest.raises(Conflict):
        await send(lab, "drain", params, dry=True)
