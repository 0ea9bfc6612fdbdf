"""The examples of the previous release run unchanged on the current code."""

import shutil
import sys
from collections.abc import Iterator

import pytest

from tests.compat import live, samples
from tests.compat.release import ROOT
from tests.kit.cluster import Cluster
from tests.kit.waiting import until
from tests.kit.zookeeper import NEEDS, Ensemble

_INPUTS = {
    "commands.txt": "true\necho done\n",
    "edges.txt": "1 2\n2 3\n3 1\n",
    "ratings.txt": "1 1 5\n1 2 3\n2 1 4\n2 2 1\n",
}


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("examples")) as cluster:
        cluster.start_agent("a", samples.AGENT_RESOURCES)
        for name, text in _INPUTS.items():
            (cluster.directory / name).write_text(text)
        yield cluster


@pytest.fixture
def cluster(shared_cluster, release):
    """Return a cluster in whose directory `examples` is the released package."""
    examples = shared_cluster.directory / "examples"
    shutil.rmtree(examples, ignore_errors=True)
    shutil.copytree(release.source / "examples", examples)
    return shared_cluster


def run(cluster: Cluster, command: str) -> str:
    return live.run_python(cluster, sys.executable, "-m", *command.split())


def test_every_example_of_the_previous_release_is_importable(cluster):
    program = (
        "import examples, mesos_py, pkgutil\n"
        "for module in pkgutil.walk_packages(examples.__path__, 'examples.'):\n"
        # The training examples need PyTorch and Ray, and import nothing from mesos-py.
        "    if not module.name.startswith('examples.training.'):\n"
        "        __import__(module.name)\n"
        "print(*examples.__path__, *mesos_py.__path__, sep='\\n')"
    )
    examples, sdk = live.run_python(cluster, sys.executable, "-c", program).splitlines()
    assert (cluster.directory / "examples").samefile(examples)
    assert (ROOT / "mesos_py").samefile(sdk)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("hello", "hello-4: FINISHED"),
        ("custom_executor", "11,301 primes below 120,000"),
        ("batch commands.txt", "echo done"),
        # The wording differs between releases. The example fails if its counts are wrong.
        ("mapreduce_demo", " words, "),
        ("mapreduce_programs --files 2", "lines same"),
        ("stdlib_census --tasks 4", "4 of 4 tasks have finished"),
    ],
)
def test_example_from_an_earlier_release_prints_its_expected_output(cluster, command, expected):
    assert expected in " ".join(run(cluster, f"examples.{command}").split())


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("triangles.py edges.txt", "1\n"),
        ("als.py ratings.txt 2 2", "root mean square error"),
        ("kmeans.py edges.txt 1", "2.0000 2.0000"),
        ("logistic_regression.py 1000 2 3", "of 1000 points"),
        ("pagerank.py edges.txt 2", "0.333333 3"),
        ("wordsearch.py commands.txt done", "done: 1 lines"),
    ],
)
def test_rdd_example_from_an_earlier_release_prints_its_expected_output(cluster, command, expected):
    assert expected in run(
        cluster, f"mesos_py.cli rdd submit --master local[1] examples/rdd/{command}"
    )


def test_counter_example_from_an_earlier_release_starts_and_can_be_removed(cluster):
    command = "examples.counter --state counter.json"
    output = cluster.directory / "counter.out"
    with live.background(cluster, output, sys.executable, "-m", *command.split()):
        until(lambda: "RUNNING" in output.read_text())
    assert "removed" in run(cluster, f"{command} --remove")


@pytest.mark.needs(*NEEDS)
def test_standby_scheduler_example_from_an_earlier_release_runs_its_job(cluster, tmp_path):
    (cluster.directory / "jobs.txt").write_text(f"touch {tmp_path}/ran\n")
    with Ensemble(tmp_path, 1) as zookeeper:
        run(cluster, f"examples.standby_scheduler jobs.txt --state {zookeeper.hosts}/jobs")
    assert (tmp_path / "ran").exists()
