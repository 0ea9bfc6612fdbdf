"""The table of failures and interruptions, through every way to start batch work."""

import json
import random
from collections import Counter
from pathlib import Path

import pytest

from frameworks.common.gang import GangRequest
from frameworks.jobs.cli.run import attached as following
from frameworks.jobs.client import JobClient
from mesos_py.resources import Resources
from tests.kit.job_world.world import World, batch, service
from tests.unit.frameworks.slurm.test_submitting import job_of

pytestmark = pytest.mark.long


def lose(world, process):
    process.host.partition()
    world.run_for(30)
    world.mark_gone(process.host)


def kill(world, process):
    tasks = (t for f in world.core.cluster.frameworks.values() for t in f.tasks.values())
    world.core.kill_task(next(t for t in tasks if t.task_id == process.task_id), None, world.now())
    world._deliver()


def preempt(world, _):
    user = next(iter(world.core.cluster.frameworks.values())).info.user
    world.apply(batch("urgent", cpus=4, instances=3, gang=True, priority=9, user=user))


# Each event, and whether it is an interruption.
EVENTS = {
    "failure": (lambda _, process: process.exit(1), False),
    "kill": (kill, False),
    "preemption": (preempt, True),
    "drain": (lambda world, process: world.drain(process.host), True),
    "reboot": (lambda _, process: process.host.reboot(), True),
    "loss": (lose, True),
}


def from_file(verb, extra=""):
    def start(cli, _, is_gang, rerun):
        text = f"name='work'\ntype='batch'\ncommand='forever'\n{extra}\n"
        text += "gang=true\ninstances=2\n" * is_gang + "rerun=false" * (not rerun)
        Path("job.toml").write_text(text)
        assert cli("job", verb, "job.toml").code == 0

    return start


def run_options(is_gang, rerun):
    return "--together -n 2 " * is_gang + "--no-rerun" * (not rerun)


def detached(cli, _, is_gang, rerun):
    assert cli("run", "--detach", *run_options(is_gang, rerun).split(), "forever").code == 0


def attached(cli, _, is_gang, rerun):
    assert cli("run", *run_options(is_gang, rerun).split(), "forever").code == 0


def sbatch(_, world, is_gang, rerun):
    job = job_of("--mem 100 " + "-N 2 " * is_gang + "--no-requeue" * (not rerun))
    world.request("POST", "/submissions", {"job": job | {"command": "forever"}})


ENTRY_POINTS = {
    "job file": from_file("apply"),
    "never replaced": from_file("apply", "replace_after='never'"),
    "submission": from_file("submit"),
    "attached": attached,
    "detached": detached,
    "sbatch": sbatch,
}


@pytest.fixture
def world(monkeypatch):
    made = World(checked=False)

    def request(_, method, path, query=None, body=None):
        return made.request(method, path, json.loads(json.dumps(body)), **(query or {}))

    monkeypatch.setattr(JobClient, "request", request)
    monkeypatch.setattr(following, "follow", lambda *_: 0)
    return made


@pytest.mark.parametrize("rerun", [True, False])
@pytest.mark.parametrize("is_gang", [False, True])
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("entry", ENTRY_POINTS)
def test_work_runs_again_after_an_interruption_unless_rerun_is_off(
    cli, world, entry, event, is_gang, rerun
):
    ENTRY_POINTS[entry](cli, world, is_gang, rerun)
    world.run_for(5)
    [name], first = world.names(), world.alive()
    happen, is_interruption = EVENTS[event]

    happen(world, first[0])
    world.run_for(60)

    runs_again = is_interruption and rerun
    assert len(world.launches(name)) == (1 + is_gang) * (1 + runs_again)
    assert world.runs(name)[0]["state"] == ("running" if runs_again else "failed")


@pytest.mark.parametrize(("deadline_s", "launches"), [(900, 1), (100, 2)])
@pytest.mark.parametrize("fails_over", [False, True])
def test_drain_lets_a_task_finish_if_it_ends_before_the_deadline(deadline_s, launches, fails_over):
    world = World()
    world.apply(batch(command="run_s=200", timeout="20m"))
    world.run_for(5)

    world.drain(host := world.alive()[0].host, deadline_s)
    if fails_over:
        world.run_for(1)
        world.fail_over()

    assert (world.finish_run()["state"], len(world.launches())) == ("succeeded", launches)
    world.until(lambda: world.is_drained(host), within_s=5)


@pytest.mark.parametrize("fails_over", [False, True])
@pytest.mark.parametrize(
    "job",
    [
        service("work"),
        batch(command="forever"),
        batch(command="forever", rerun=False),
        batch(command="forever", gang=True, instances=2),
    ],
)
def test_work_on_a_returning_agent_is_kept_if_nothing_has_replaced_it(job, fails_over):
    world = World(1)
    world.apply(job)
    world.run_for(15)
    first = world.alive()

    first[0].host.partition()
    world.run_for(100)
    if fails_over:
        world.fail_over()
    first[0].host.heal()
    world.run_for(100)

    assert world.launches() == world.alive() == first
    assert (world.status("work")["running"], world.status("work")["ended"]) == (len(first), [])


def test_submission_that_succeeded_on_an_unreachable_agent_does_not_run_again():
    world = World(1)
    world.request("POST", "/submissions", {"job": {"command": "run_s=60"}})
    world.run_for(5)

    world.hosts["h0"].partition()
    world.run_for(100)
    world.hosts["h0"].heal()
    world.run_for(30)

    [record] = world.request("GET", "/submissions", number="1")["submissions"][0]["records"]
    assert (record["state"], record.get("restarts"), len(world.launches())) == (
        "succeeded",
        None,
        1,
    )


@pytest.mark.parametrize("seed", range(10))
def test_jobs_and_mpi_pack_a_gang_on_the_same_agents(seed):
    rng, world = random.Random(seed), World(0)
    sizes = {world.add_host(cpus).name[1]: cpus for cpus in rng.sample(range(1, 12), 5)}
    members = rng.randint(2, sum(sizes.values()))

    world.apply(batch(command="forever", cpus=1, gang=True, instances=members))
    world.run_for(3)
    free = {name: Resources.of(cpus=cpus) for name, cpus in sizes.items()}

    placed = Counter(each.host.name[1] for each in world.alive())
    assert GangRequest(members, Resources.of(cpus=1)).place(free) == placed
