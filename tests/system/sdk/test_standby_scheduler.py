"""The standby scheduler example with a real master, agent and ZooKeeper.

Each job records its start and end in its own file, so every run is visible.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from examples.standby_scheduler import Deposed, Job, Store
from tests.kit.cluster import Cluster
from tests.kit.proxy import Proxy
from tests.kit.sdk.instances import Instance, one_of
from tests.kit.zookeeper import NEEDS, Ensemble

pytestmark = pytest.mark.needs(*NEEDS)

MODULE = "examples.standby_scheduler"


@pytest.fixture(scope="module")
def zk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ensemble]:
    with Ensemble(tmp_path_factory.mktemp("zk"), 1) as ensemble:
        yield ensemble


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("standby"), standby_hold="100ms") as cluster:
        cluster.start_agent("a", "cpus:0.2;mem:512")  # two jobs at a time
        cluster.operator.version()
        yield cluster


class Work:
    """A list of jobs, the scheduler instances that run it, and the jobs' marker files."""

    def __init__(self, cluster: Cluster, zk: Ensemble, directory: Path, commands: list[str]):
        self.cluster = cluster
        self.directory = directory
        self.state = f"{zk.hosts}/{directory.name}"
        self.count = len(commands)
        (directory / "marks").mkdir()
        lines = [
            f"echo start >> {directory}/marks/{number}; {command}; "
            f"echo end >> {directory}/marks/{number}"
            for number, command in enumerate(commands, start=1)
        ]
        (directory / "jobs").write_text("\n".join(lines))

    def instance(self, name: str, master: str = "") -> Instance:
        args = ["jobs", "--master", master or self.cluster.address]
        args += ["--state", self.state, "--name", name]
        return Instance(self.directory, name, MODULE, *args)

    def marks(self) -> list[list[str]]:
        files = [self.directory / "marks" / str(n + 1) for n in range(self.count)]
        return [each.read_text().split() if each.exists() else [] for each in files]

    def go_on(self, *numbers: int) -> None:
        """Release the given jobs that wait in `until_told`."""
        for number in numbers:
            (self.directory / f"go-{number}").touch()

    def assert_each_ran_once(self) -> None:
        assert self.marks() == [["start", "end"]] * self.count


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    tmp_path.chmod(0o755)
    return tmp_path


def until_told(directory: Path, number: int) -> str:
    return f"while [ ! -e {directory}/go-{number} ]; do sleep 0.05; done"


def active(instance: Instance) -> bool:
    output = [line for line in instance.lines if "active:" in line or "standing by" in line]
    return instance.alive and bool(output) and "active:" in output[-1]


@pytest.mark.extended
def test_jobs_run_once_although_the_active_scheduler_is_killed_repeatedly(
    running: Cluster, zk: Ensemble, directory: Path
) -> None:
    """Block jobs until released, so that every instance has something to launch."""
    work = Work(running, zk, directory, [until_told(directory, n) for n in range(1, 13)])
    with ExitStack() as stack:
        instances = [stack.enter_context(work.instance(f"i{n}")) for n in range(4)]
        for turn in range(3):
            victim = one_of(instances, active)
            victim.wait_for("launch as")
            victim.kill()
            work.go_on(2 * turn + 1, 2 * turn + 2)
        work.go_on(*range(7, 13))
        last = one_of(instances, active)
        assert last.wait() == 0
    work.assert_each_ran_once()


def test_successor_scheduler_reconciles_the_running_task_before_launching_new_tasks(
    running: Cluster, zk: Ensemble, directory: Path
) -> None:
    work = Work(running, zk, directory, [until_told(directory, 1), *["true"] * 3])
    with work.instance("one") as one:
        one.wait_for("job 1: RUNNING")
        one.kill()
        with work.instance("two") as two:
            two.wait_for("active: 4 jobs")
            work.go_on(1)
            assert two.wait() == 0
            output = [line.split(": ", 2)[2] for line in two.lines]
    # It may have been on standby until the master noticed the death of its predecessor.
    output = output[next(n for n, line in enumerate(output) if line.startswith("active: ")) :]
    assert output[1].startswith("reconciling ")
    assert "job-1-1" in output[1]
    first_launch = next((n for n, line in enumerate(output) if ": launch as" in line), len(output))
    received = next(n for n, line in enumerate(output) if line.startswith("job 1: "))
    assert received < first_launch
    assert not any("job-1-2" in line for line in output)
    work.assert_each_ran_once()


@pytest.mark.extended
def test_jobs_run_once_when_schedulers_repeatedly_lose_and_regain_leadership(
    running: Cluster, zk: Ensemble, directory: Path
) -> None:
    work = Work(running, zk, directory, [until_told(directory, 1), "true", "true", "true"])
    with ExitStack() as stack:
        ways = [stack.enter_context(Proxy(running.address)) for _ in range(2)]
        one, two = (
            stack.enter_context(work.instance(name, way.address))
            for name, way in zip(("one", "two"), ways, strict=True)
        )
        leading = one_of((one, two), active)
        if leading is two:
            one, two, ways = two, one, ways[::-1]
        two.wait_for("standing by")
        for turn in range(1, 4):
            for way, loser, winner in ((ways[0], one, two), (ways[1], two, one)):
                way.cut()
                winner.wait_for("active: 4 jobs", turn + (winner is one))
                way.restore()
                loser.wait_for("standing by", turn + (loser is two))
        work.go_on(1)
        assert one.wait() == 0
        assert two.wait() == 0
        assert len([line for line in one.lines if "active: 4 jobs" in line]) == 4
    work.assert_each_ran_once()


def test_deposed_scheduler_cannot_write_to_the_job_store(
    running: Cluster, zk: Ensemble, directory: Path
) -> None:
    client = KazooClient(hosts=zk.hosts)
    client.start()
    try:
        old, new = (Store(client, f"/{directory.name}") for _ in range(2))
        old.begin_term("old")
        old.add(["true", "false"])
        new.begin_term("new")
        (first, _) = old.jobs()
        first.state = "done"
        with pytest.raises(Deposed, match="term 1 is over"):
            old.write(first)
        assert [job.state for job in new.jobs()] == ["waiting", "waiting"]
        first.state = "launched"
        new.write(first)
        assert first in new.jobs()
        assert not new.finished()
        new.add(["true", "false"])
        assert len(new.jobs()) == 2
        stale = Job(2, "false", version=7)
        with pytest.raises(Deposed):
            new.write(stale)
    finally:
        client.stop()
        client.close()


def test_stopped_scheduler_hands_running_jobs_over_to_the_standby(
    running: Cluster, zk: Ensemble, directory: Path
) -> None:
    work = Work(running, zk, directory, [until_told(directory, 1)])
    with work.instance("one") as one:
        one.wait_for("job 1: RUNNING")
        with work.instance("two") as two:
            two.wait_for("standing by")
            assert one.stop() == 0
            two.wait_for("job 1: RUNNING")
            work.go_on(1)
            assert two.wait() == 0
    work.assert_each_ran_once()
