"""Problems reported for Hadoop and other MapReduce systems, tested on a cluster."""

from __future__ import annotations

import os
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from frameworks.mapreduce import api
from frameworks.mapreduce.model.job import JobSpec, Program
from mesos_py.errors import Conflict, NotFound
from tests.kit.local import MESOS_PY, environment
from tests.kit.mapreduce.cluster import MapReduce, Tracker
from tests.kit.mapreduce.processes import found
from tests.kit.waiting import until

PY = sys.executable
# Small attempts, so that many run at once.
SMALL = {
    "mapreduce.map.memory.mb": "64",
    "mapreduce.reduce.memory.mb": "64",
    "mapreduce.map.cpu.vcores": "0.2",
    "mapreduce.reduce.cpu.vcores": "0.2",
}


class Shared:
    """A cluster and tracker shared by many jobs."""

    def __init__(self, cluster: MapReduce, tracker: Tracker) -> None:
        self.cluster = cluster
        self.tracker = tracker
        self.url = f"http://127.0.0.1:{tracker.port}"
        self._number = 0

    def directory(self) -> Path:
        """Create a directory for one job."""
        self._number += 1
        made = self.cluster.directory / f"job-{self._number}"
        made.mkdir()
        return made

    def run(self, inputs: str | Path, output: Path, **asked):
        """Run a job through the Python API."""
        asked.setdefault("reduces", 2)
        conf = SMALL | asked.pop("conf", {})
        return api.run(
            inputs=str(inputs),
            output=str(output),
            tracker=self.url,
            conf=conf,
            timeout_s=120,
            **asked,
        )

    def cli(self, *words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*MESOS_PY, "mapreduce", "run", "--tracker", self.url, *words],
            cwd=self.cluster.directory,
            env=environment(),
            capture_output=True,
            text=True,
            timeout=120,
        )


@pytest.fixture(scope="module")
def shared(tmp_path_factory) -> Iterator[Shared]:
    """Yield a cluster of four agents, each with a different PYTHONHASHSEED."""
    with MapReduce(tmp_path_factory.mktemp("shared")) as cluster:
        before = os.environ.get("PYTHONHASHSEED")
        try:
            for number, name in enumerate("abcd", 1):
                os.environ["PYTHONHASHSEED"] = str(number)
                cluster.agent(name).launch()
            for agent in cluster.agents:
                agent.ready()
        finally:
            os.environ.pop("PYTHONHASHSEED")
            if before is not None:
                os.environ["PYTHONHASHSEED"] = before
        tracker = cluster.active(cluster.tracker(idle="1h"))
        start_workers(cluster, tracker)
        yield Shared(cluster, tracker)


def start_workers(cluster: MapReduce, tracker: Tracker) -> None:
    """Start a long-lived worker on each agent, so that no test appears to leak one."""
    large = {"mapreduce.map.cpu.vcores": "3.5", "mapreduce.map.speculative": "false"}
    spec = cluster.wordcount(*"abcd", reduces=0, gated="map", conf=large)
    tracker.client.submit(spec)
    cluster.wait_for(tracker, lambda view: view.maps.running == 4)
    cluster.open()
    cluster.end_of(tracker)


def lines_of(output: Path) -> list[str]:
    names = sorted(path.name for path in output.iterdir())
    assert names[0] == "_SUCCESS"
    assert all(name.startswith("part-") for name in names[1:]), names
    return [line for name in names[1:] for line in (output / name).read_text().splitlines()]


def total(key, values):
    yield key, sum(values)


# ---- Data ---------------------------------------------------------------------------------------


@pytest.mark.extended
def test_skewed_mapreduce_job_with_90_percent_on_one_key_counts_correctly(shared):
    here = shared.directory()
    (here / "in").mkdir()
    for number in range(4):
        block = "same\n" * 90 + "".join(f"other-{number}-{each}\n" for each in range(10))
        (here / "in" / str(number)).write_text(block * 1000)
    # The data exceeds the sort buffer of both maps and reduces.
    conf = {"mapreduce.task.io.sort.mb": "1"}
    shared.run(here / "in", here / "out", mapper="cat", reducer="uniq -c", reduces=4, conf=conf)
    counts = {word: int(count) for count, word in map(str.split, lines_of(here / "out"))}
    assert counts.pop("same") == 4 * 90_000
    assert len(counts) == 40
    assert set(counts.values()) == {1000}


def test_job_succeeds_when_the_reducer_never_reads_its_input(shared):
    here = shared.directory()
    (here / "in").write_text("some text\n" * 200_000)
    shared.run(here / "in", here / "out", mapper="cat", reducer="echo done")
    assert lines_of(here / "out") == ["done", "done"]


@pytest.mark.parametrize("reduces", [0, 3])
def test_empty_mapreduce_input_produces_empty_part_files(shared, reduces):
    here = shared.directory()
    (here / "in").write_text("")
    asked = {"reducer": "cat", "reduces": reduces} if reduces else {"reducer": None, "reduces": 0}
    view = shared.run(here / "in", here / "out", mapper="cat", **asked)
    assert lines_of(here / "out") == []
    assert len(list((here / "out").glob("part-*"))) == (reduces or view.maps.total)


@pytest.mark.extended
def test_a_hundred_thousand_input_files_are_combined_into_few_maps(shared):
    here = shared.directory()
    for group in range(100):
        directory = here / "in" / f"{group:02}"
        directory.mkdir(parents=True)
        for number in range(1000):
            with (directory / str(number)).open("w") as file:
                file.write(f"{group}\n")
    view = shared.run(here / "in/*", here / "out", mapper="cat", reducer="uniq -c", reduces=2)
    assert sorted(map(str.split, lines_of(here / "out"))) == sorted(
        ["1000", str(group)] for group in range(100)
    )
    # Many files share one map.
    assert view.maps.total < 1000


# ---- Keys ---------------------------------------------------------------------------------------


def keys_and_seed(line):
    """Yield keys of every type, and one that reveals this process's hash seed."""
    yield ("seed", hash("a") % 1_000_003), 1
    for key in ("a", b"a", None, 1, 1.0, True, 0, False, 0.5, ("a", 1), ("a", True), ("b", ("c",))):
        yield key, 1


@pytest.mark.extended
def test_each_key_is_reduced_once_despite_differing_hash_seeds(shared):
    """Run the maps on four agents with different hash seeds."""
    here = shared.directory()
    (here / "in").mkdir()
    for number in range(32):
        (here / "in" / f"{number:02}").write_text("x\n")

    def shown(key, values):
        yield repr(key), sum(values)

    # Only a few maps fit on one agent, so they spread over all four.
    conf = {"mapreduce.map.cpu.vcores": "0.9"}
    shared.run(here / "in", here / "out", mapper=keys_and_seed, reducer=shown, conf=conf, reduces=4)
    counts = dict(line.rsplit("\t", 1) for line in lines_of(here / "out"))
    assert len(counts) == len(lines_of(here / "out"))
    seeds = [key for key in counts if key.startswith("('seed'")]
    assert len(seeds) > 1, "the agents have one and the same seed: this test shows nothing"
    assert sum(int(counts.pop(key)) for key in seeds) == 32
    assert counts == {
        "'a'": "32",
        "b'a'": "32",
        "None": "32",
        "1": "96",
        "0": "64",
        "0.5": "32",
        "('a', 1)": "64",
        "('b', ('c',))": "32",
    }


@pytest.mark.parametrize("kind", ["frozenset", "object", "list", "nan"])
def test_mapreduce_key_without_a_portable_encoding_fails_the_job(shared, kind):
    here = shared.directory()
    (here / "in").write_text("x\n")
    keys = {"frozenset": frozenset("ab"), "object": object(), "list": [1], "nan": float("nan")}
    output = {"frozenset": "frozenset", "object": "object", "list": "list", "nan": "NaN"}[kind]

    def mapper(line):
        made = object() if kind == "object" else keys[kind]
        yield made, 1

    keys.pop("object")
    with pytest.raises(api.JobFailed) as caught:
        shared.run(here / "in", here / "out", mapper=mapper, reducer=total)
    assert output in caught.value.message
    assert caught.value.failure is not None
    assert "key" in caught.value.failure.message
    assert not (here / "out").exists()


# ---- What users are told -------------------------------------------------------------------------


def test_failure_report_starts_with_the_traceback_of_the_failing_map(shared):
    here = shared.directory()
    (here / "in").mkdir()
    for number in range(8):
        (here / "in" / f"{number}.txt").write_text(f"{number}\n")
    gates = here / "gates"
    gates.mkdir()
    script = here / "words.py"
    # The healthy maps signal that they have started, then wait to be killed.
    text = (
        "import os, sys, time\n"
        "gates = sys.argv[1]\n"
        "line = sys.stdin.readline()\n"
        "if line != '3\\n':\n"
        "    open(gates + '/' + line.strip(), 'w').close()\n"
        "while line != '3\\n' or len(os.listdir(gates)) < 7:\n"
        "    time.sleep(0.05)\n"
    )
    script.write_text(text + "\n" * 29 + "int('x' + line)\n")
    assert "int('x'" in script.read_text().splitlines()[36]
    conf = [word for name, text in SMALL.items() for word in ("-D", f"{name}={text}")]
    conf += ["-D", "mapreduce.map.speculative=false", "-D", "mapreduce.job.reduces=1"]
    output = shared.cli(
        *conf,
        *("-input", str(here / "in"), "-output", str(here / "out"), "-file", str(script)),
        *("-mapper", f"{PY} words.py {gates}", "-reducer", "cat"),
    )
    assert output.returncode == 1
    lines = output.stderr.splitlines()
    first = next(at for at, line in enumerate(lines) if line.startswith("Traceback"))
    rest = lines[first:]
    assert 'words.py", line 37, in <module>' in rest[1]
    error = next(line for line in rest if not line.startswith((" ", "Traceback")))
    assert error.startswith("ValueError: invalid literal for int()")
    text = "\n".join(rest)
    assert "ended with exit code 1: ValueError" in text
    assert f"  input:   file://{here}/in/3.txt bytes 0 to 2" in text
    assert "  attempt: attempt_" in text
    assert "_m_000003_" in text.split("  attempt: ")[1].splitlines()[0]
    assert "_m_000003_" in text.split("  log:     ")[1].splitlines()[0]
    stopped = text.split("  killed as a result: ")[1].splitlines()[0].split(", ")
    assert sorted(each.split("_")[4] for each in stopped) == [
        f"{number:06}" for number in range(8) if number != 3
    ]
    assert not (here / "out").exists()


def test_mapreduce_syntax_error_is_reported_once_and_not_retried(shared):
    here = shared.directory()
    (here / "in").write_text("a\n")
    script = here / "broken.py"
    script.write_text("import sys\nfor line in sys.stdin\n    print(line)\n")
    with pytest.raises(api.JobFailed) as caught:
        shared.run(
            here / "in",
            here / "out",
            mapper=f"{PY} broken.py",
            reducer="cat",
            files=[str(script)],
        )
    assert caught.value.failure is not None
    assert caught.value.failure.blame == "job"
    assert caught.value.message.count("^") == 1
    assert 'broken.py", line 2' in caught.value.message
    (task, *_) = shared.tracker.client.tasks(caught.value.view.job_id)
    assert [each.state for each in task.attempts] == ["failed"]
    output = shared.cli(
        *("-input", str(here / "in"), "-output", str(here / "out"), "-file", str(script)),
        *("-mapper", f"{PY} broken.py", "-reducer", "cat"),
    )
    assert output.returncode == 1
    assert output.stderr.count('broken.py", line 2') == 1


# ---- Rooms --------------------------------------------------------------------------------------


@pytest.mark.extended
def test_two_jobs_with_early_reduces_both_finish_on_a_full_cluster(tmp_path):
    """Fill both cpus with a map-only job, then submit a job with maps and early reduces."""
    with MapReduce(tmp_path) as cluster:
        cluster.start_agent("a", resources="cpus:2.1;mem:4096")
        tracker = cluster.active(cluster.tracker())
        one_cpu = {"mapreduce.map.cpu.vcores": "1", "mapreduce.reduce.cpu.vcores": "1"}
        early = {"mapreduce.job.reduce.slowstart.completedmaps": "0"}
        first = cluster.wordcount("a", "b", "c", "d", reduces=0, gated="map", conf=one_cpu)
        tracker.client.submit(first)
        cluster.wait_for(tracker, lambda view: view.maps.running == 2)
        job = first.job_id[:-1] + "2"
        second = cluster.wordcount("a b", "b", "b", reduces=2, job_id=job, conf=one_cpu | early)
        tracker.client.submit(second)
        cluster.wait_for(tracker, lambda view: view.state == "waiting", job)
        cluster.open()
        assert cluster.end_of(tracker, job).state == "succeeded"
        assert cluster.end_of(tracker).state == "succeeded"
        for spec in (first, second):
            cluster.settled(spec.job_id)


@pytest.mark.extended
def test_idle_job_tracker_releases_its_workers_and_launches_nothing(tmp_path):
    with MapReduce(tmp_path) as cluster:
        cluster.start_agents("a", "b")
        tracker = cluster.active(cluster.tracker(idle="1s"))
        tracker.client.submit(cluster.wordcount("a", "b", "c", "d"))
        cluster.end_of(tracker)
        until(lambda: not found(cluster, "worker"))
        until(lambda: not cluster.used())
        until(lambda: not cluster.strays())
        launched = launches(cluster)
        # A new agent's resources are offered to every framework that may want them.
        cluster.start_agent("c")
        until(lambda: not cluster.used())
        assert launches(cluster) == launched
        assert not found(cluster, "worker")


def launches(cluster):
    return len(list(cluster.directory.glob("?/agents/*/frameworks/*/executors/*")))


# ---- Many ---------------------------------------------------------------------------------------

JOBS = 60
CLIENTS = 5
STALL_S = 60.0


@pytest.mark.extended
def test_concurrently_submitted_and_randomly_killed_mapreduce_jobs_all_terminate(shared):
    """Submit jobs from several clients at once, and kill half of them at random points."""
    seed = random.randrange(1 << 30)
    sys.stderr.write(f"seed {seed}\n")
    here = shared.directory()
    (here / "in").mkdir()
    for number in range(3):
        (here / "in" / str(number)).write_text(f"a {number}\n" * 10)
    specs = [job_of(here, number) for number in range(JOBS)]
    to_kill = set(random.Random(seed).sample(range(JOBS), JOBS // 2))
    errors: list[BaseException] = []

    def client(number: int) -> None:
        rng = random.Random(seed + number)
        try:
            for at in range(number, JOBS, CLIENTS):
                shared.tracker.client.submit(specs[at])
                if at in to_kill:
                    wait_a_while(shared, specs[at].job_id, rng)
                    shared.tracker.client.kill(specs[at].job_id, "by chance")
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=client, args=(number,)) for number in range(CLIENTS)]
    for thread in threads:
        thread.start()
    views = all_end(shared, specs, threads, errors)
    for thread in threads:
        thread.join()
    assert not errors, errors
    states = Counter(view.state for view in views.values())
    for number, spec in enumerate(specs):
        state = views[spec.job_id].state
        assert state == "succeeded" or (number in to_kill and state == "killed")
        if state == "succeeded":
            assert sorted(lines_of(Path(spec.output))) == sorted(
                ["30 a", *(f"10 {each}" for each in range(3))]
            )
        else:
            assert not (Path(spec.output) / "_SUCCESS").exists()
            assert not (Path(spec.output) / "_temporary").exists()
        shared.cluster.settled(spec.job_id)
    assert states["killed"] > 0


def job_of(here: Path, number: int) -> JobSpec:
    return JobSpec(
        job_id=f"job_20270101000000_{number:04}",
        name=f"job {number}",
        user="tester",
        inputs=(str(here / "in"),),
        output=str(here / f"out-{number}"),
        mapper=Program(command="tr ' ' '\\n'"),
        reducer=Program(command="sh -c \"uniq -c | sed 's/^ *//'\""),
        reduces=2,
        conf=SMALL,
    )


def wait_a_while(shared: Shared, job_id: str, rng: random.Random) -> None:
    """Wait until the job reaches a randomly chosen stage, or not at all."""
    point = rng.choice(["now", "running", "maps", "reduces"])

    def reached() -> bool:
        view = shared.tracker.client.view(job_id)
        return (
            view.ended_s > 0
            or {
                "now": True,
                "running": view.maps.running > 0,
                "maps": view.maps.done == view.maps.total,
                "reduces": view.reduces.running > 0,
            }[point]
        )

    until(reached, 120)


def all_end(shared, specs, threads, errors):
    """Wait for the jobs to end and return their views. Fail if progress stalls."""
    ids = {spec.job_id for spec in specs}
    seen: object = None
    moved_s = time.monotonic()
    while True:
        views = {view.job_id: view for view in shared.tracker.client.views() if view.job_id in ids}
        for job_id in ids - views.keys():
            try:
                views[job_id] = shared.tracker.client.view(job_id)
            except NotFound, Conflict:
                continue
        ended = len(views) == len(ids) and all(view.ended_s for view in views.values())
        if ended or errors:
            return views
        state = sorted(
            (view.job_id, view.state, view.maps.done, view.maps.running, view.reduces.done)
            for view in views.values()
        )
        if state != seen:
            seen, moved_s = state, time.monotonic()
        stuck = [each for each in state if each[1] not in ("succeeded", "killed", "failed")]
        assert time.monotonic() - moved_s < STALL_S, f"nothing moves: {stuck}"
        time.sleep(0.2)
