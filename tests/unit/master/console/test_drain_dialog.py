"""What `drain` says before it begins."""

import math

import pytest

from mesos_py.cli.commands.maintenance.drain_preview import preview
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from tests.unit.mesos_py.cli import fake_master as fake


def task(name, agent_id, cpus, *, service=False, **fields):
    made = pb.Task(name=name, state=pb.TASK_RUNNING, agent_id={"value": agent_id}, **fields)
    made.resources.extend(Resources.of(cpus=cpus).to_proto())
    UnitLabels(service=name * service).add_to(made)
    return made


def lines(*tasks, entries=(), within_s=900):
    agents = [
        op.Response.GetAgents.Agent(
            agent_info={"id": {"value": name}},
            active=True,
            total_resources=Resources.of(cpus=8, gpus=2).to_proto(),
            allocated_resources=[r for t in tasks if t.agent_id.value == name for r in t.resources],
        )
        for name in "ab"
    ]
    return list(preview(agents[0], agents, tasks, within_s, 0, entries))


@pytest.mark.parametrize(
    ("other", "outcome"),
    [
        (task("train", "b", 1), "moves"),
        (task("train", "b", 2, revocation_cost=0), "preempts preemptible work"),
        (task("train", "b", 2), "finds no room elsewhere, so it stops within 15 min"),
        (task("db", "b", 2, service=True), "finds no room elsewhere, so it stops within 15 min"),
    ],
)
def test_service_moves_preempts_or_stops_depending_on_the_other_agent(other, outcome):
    [line] = lines(task("web", "a", 3, service=True), other)
    assert line.startswith(f"the drain {outcome} ")
    assert line.endswith("1 task: web (1 task)")


def test_batch_task_is_stopped_at_the_deadline_unless_its_limit_ends_in_time():
    short = task("short", "a", 1, max_completion_time={"nanoseconds": 600 * 10**9})
    assert lines(task("long", "a", 1), short) == [
        "the drain waits up to 15 min for, and then stops, 1 task: long (1 task)",
        "the drain waits for the time limit of 1 task: short (1 task)",
    ]


def test_drain_without_a_deadline_announces_no_stop():
    tasks = task("train", "a", 1), task("web", "a", 3, service=True), task("full", "b", 8)
    assert lines(*tasks, within_s=math.inf) == [
        "the drain waits, without a deadline, for 1 task: train (1 task)",
        "the drain finds no room elsewhere yet, so it waits for --deadline or --force to stop "
        "1 task: "
        "web (1 task)",
    ]


def test_dry_run_drains_nothing(master, cli):
    master.agents.append(fake.agent(0))
    assert cli("drain", "host0", "--dry-run").out == "the drain stops nothing\n"
    assert op.Call.DRAIN_AGENT not in {call.type for call in master.calls}


def test_preview_names_work_by_the_number_and_user_in_the_queue():
    sweep = task("sweep-1a", "a", 1, framework_id={"value": "jobs"})
    attached = task("train", "a", 1, framework_id={"value": "run"})
    entries = [
        {"framework_id": "jobs", "job": "sweep-1a", "name": "sweep", "number": 6, "user": "@ann"},
        {"framework_id": "run", "job": None, "name": "train", "number": None, "user": "@bob"},
    ]
    assert lines(sweep, sweep, attached, entries=entries, within_s=0) == [
        "the drain stops 3 tasks: 6 (sweep) of @ann (2 tasks), train of @bob (1 task)"
    ]


def test_service_with_a_volume_is_not_announced_to_move():
    db, wiki = (task(name, "a", 1, service=True) for name in ("db", "wiki"))
    db.resources.add(name="disk", type=pb.Value.SCALAR, scalar={"value": 9}, role="db")
    db.resources[-1].disk.MergeFrom(pb.Resource.DiskInfo(persistence={"id": "db-0"}))
    wiki.container.volumes.add(source={"docker_volume": {"name": "pages"}})
    persistent, named = lines(db, wiki)
    assert "it stops, until the agent returns, 1 task: db" in persistent
    assert named.startswith("the drain stops, or moves if its named volumes are caches, 1 task")
