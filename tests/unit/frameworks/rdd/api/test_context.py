"""Context lifecycle, settings and master URLs."""

import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from frameworks.rdd import SparkConf, SparkContext
from frameworks.rdd.api import master_url
from frameworks.rdd.api.master_url import LocalMaster
from frameworks.rdd.sparkfiles import SparkFiles
from mesos_py.errors import Conflict, InvalidValue
from tests.kit.rdd.plain import PlainRunner


@pytest.mark.parametrize(
    ("name", "means"),
    [
        ("local", LocalMaster(1)),
        ("local[3]", LocalMaster(3)),
        ("local[3, 4]", LocalMaster(3, 4)),
        ("local[*]", LocalMaster(len(os.sched_getaffinity(0)))),
        ("127.0.0.1:5050", None),
        ("zk://h:1/x", None),
    ],
)
def test_parse_local_parses_local_master_urls_and_ignores_others(name, means):
    assert master_url.parse_local(name) == means


@pytest.mark.parametrize("name", ["local[]", "local[0]", "local[1,0]", "local[-1]", "locally"])
def test_invalid_local_master_url_is_rejected(name):
    with pytest.raises(InvalidValue, match="master"):
        SparkContext(name)
    assert SparkContext.active() is None


def test_only_one_spark_context_is_active_and_another_can_start_after_stop():
    runner = PlainRunner()
    with SparkContext("local", "first", runner=runner) as first:
        assert SparkContext.getOrCreate() is first
        with pytest.raises(ValueError, match=r"app=first, master=local\) created by .* at test_"):
            SparkContext("local", "second", runner=PlainRunner())
    assert runner.stopped
    first.stop()
    for use in (lambda: first.parallelize([1]), lambda: first.broadcast(1), first.cancelAllJobs):
        with pytest.raises(Conflict, match="stopped"):
            use()
    with SparkContext("local", runner=PlainRunner()) as second:
        assert second.parallelize([1]).count() == 1


class SlowRunner(PlainRunner):
    """A runner whose `stop` blocks until the test releases it."""

    def __init__(self) -> None:
        super().__init__()
        self.stopping = threading.Event()
        self.may_end = threading.Event()

    def stop(self) -> None:
        self.stopping.set()
        assert self.may_end.wait(60)
        super().stop()


class PlainContext(SparkContext):
    def __init__(self, conf: SparkConf | None = None) -> None:
        super().__init__("local", conf=conf, runner=PlainRunner())


def test_get_or_create_during_stop_waits_and_returns_a_new_context():
    """Guard against returning the stopping context, which is unusable."""
    runner = SlowRunner()
    first = SparkContext("local", "first", runner=runner)
    found: list[tuple[SparkContext, bool]] = []
    ends: list[bool] = []

    def stops_too() -> None:
        first.stop()
        ends.append(runner.stopped)

    def wants_one() -> None:
        found.append((PlainContext.getOrCreate(), runner.stopped))

    threads = [threading.Thread(target=work) for work in (first.stop, stops_too, wants_one)]
    threads[0].start()
    assert runner.stopping.wait(60)
    assert SparkContext.active() is None
    with pytest.raises(ValueError, match="app=first"):
        PlainContext()
    for thread in threads[1:]:
        thread.start()
    runner.may_end.set()
    for thread in threads:
        thread.join()
    assert ends == [True]
    ((second, after_the_end),) = found
    assert second is not first
    assert after_the_end
    with second:
        assert second.parallelize([1]).count() == 1


def test_reentrant_context_stop_does_not_deadlock():
    """Simulate a signal handler, which can run at any point in the main thread."""

    class Interrupted(PlainRunner):
        def stop(self) -> None:
            context.stop()
            with pytest.raises(Conflict, match="this thread is currently stopping"):
                PlainContext.getOrCreate()
            super().stop()

    runner = Interrupted()
    context = SparkContext("local", runner=runner)
    context.stop()
    assert runner.stopped


def test_spark_context_merges_arguments_into_a_copy_of_the_conf(monkeypatch):
    conf = SparkConf(False).setMaster("local[7]").setAppName("given")
    with SparkContext(appName="named", environment={"A": 1}, conf=conf, runner=PlainRunner()) as sc:
        assert (sc.master, sc.appName, sc.sparkHome) == ("local[7]", "named", None)
        assert sc.getConf().get("spark.executorEnv.A") == "1"
        assert conf.get("spark.app.name") == "given"
        sc.getConf().set("spark.app.name", "changed")
        assert sc.getConf().get("spark.app.name") == "named"
        sc.conf.set("spark.default.parallelism", 5)
        assert sc.parallelize([]).getNumPartitions() == sc.defaultParallelism == 5
        assert sc.parallelize([(1, 1)], 2).groupByKey().getNumPartitions() == 5
        with pytest.raises(InvalidValue, match="there is no JVM"):
            sc.setSystemProperty("a", "b")


def test_missing_py_file_fails_startup_and_leaves_no_active_context(tmp_path):
    runner = PlainRunner()
    with pytest.raises(InvalidValue, match="no such file"):
        SparkContext("local", pyFiles=[str(tmp_path / "no.py")], runner=runner)
    assert runner.stopped
    assert SparkContext.active() is None


def test_spark_conf_stores_values_as_strings_and_validates_arguments():
    conf = SparkConf(loadDefaults=False)
    assert conf.set("a", 1).setIfMissing("a", 2).setIfMissing("b", True) is conf
    assert conf.setAll([("c", "x")]).setSparkHome("/path").contains("c")
    conf.setExecutorEnv("V1", "1").setExecutorEnv(pairs=[("V2", "2"), ("V3", "3")])
    assert (conf.get("a"), conf.get("b"), conf.get("z"), conf.get("z", "d")) == (
        "1", "True", None, "d",
    )  # fmt: skip
    assert conf.toDebugString().splitlines() == [
        "a=1", "b=True", "c=x", "spark.executorEnv.V1=1", "spark.executorEnv.V2=2",
        "spark.executorEnv.V3=3", "spark.home=/path",
    ]  # fmt: skip
    assert ("c", "x") in conf.getAll()
    with pytest.raises(ValueError, match="Either pass one"):
        conf.setExecutorEnv("a", "b", pairs=[])
    with pytest.raises(ValueError, match="Either pass one"):
        conf.setExecutorEnv()
    with pytest.raises(InvalidValue, match="must be an integer"):
        conf.number("c", 1)
    with pytest.raises(InvalidValue, match="must be 2 or more"):
        conf.number("a", 1, 2)


def test_spark_conf_loads_defaults_from_the_submit_environment(monkeypatch):
    monkeypatch.setenv("MESOS_PY_RDD_CONF", '{"spark.master": "local[9]"}')
    assert SparkConf().get("spark.master") == "local[9]"
    assert SparkConf(False).get("spark.master") is None
    with SparkContext(runner=PlainRunner()) as sc:
        assert sc.master == "local[9]"


PROGRAM = """
import os, sys
from frameworks.rdd import SparkContext
from tests.kit.rdd.plain import PlainRunner
sc = SparkContext("local", runner=PlainRunner())
sc.addFile(sys.argv[1])
if (pid := os.fork()) == 0:
    sys.exit()
os.waitpid(pid, 0)
assert sc._files.exists()
print(sc._files)
"""


@pytest.mark.long
def test_program_exiting_without_stopping_its_spark_context_leaves_no_files(tmp_path):
    (tmp_path / "x").touch()
    ran = subprocess.run(
        [sys.executable, "-c", PROGRAM, tmp_path / "x"],
        stdout=subprocess.PIPE,
        text=True,
        check=True,
        timeout=60,
    )
    assert not Path(ran.stdout.strip()).exists()


def test_add_file_with_the_same_name_does_not_overwrite_the_old_file_in_place(tmp_path):
    """Protect the old file, which may still be in transfer to executors."""
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text(name)
    with SparkContext("local", runner=PlainRunner()) as sc:
        sc.addFile(str(tmp_path / "one" / "file"))
        with Path(SparkFiles.get("file")).open() as first:
            sc.addFile(str(tmp_path / "two" / "file"))
            assert Path(SparkFiles.get("file")).read_text() == "two"
            assert first.read() == "one"
