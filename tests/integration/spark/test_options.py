"""Options, site configuration and uploads, on real Spark."""

import os
import shutil
import subprocess
import sys
import zipfile

import psutil
import pytest

from frameworks.runtime.liveness import is_alive
from frameworks.spark.installation import find_installation
from tests.kit.cluster import Cluster
from tests.kit.security import SecureCluster
from tests.kit.spark.commands import LIMIT_S, QUICK, Command, spark
from tests.kit.waiting import until

pytestmark = [pytest.mark.needs("java"), pytest.mark.extended]

OPTIONS_JOB = """
import os, pathlib, pyspark

def check(rows):
    import extra, on_path, shop.prices
    pyspark.BarrierTaskContext.get().barrier()
    texts = [open(pyspark.SparkFiles.get(name)).read() for name in ("note.txt", "box/prices.py")]
    assert texts == ["note", "RATE = 19"], texts
    assert pathlib.Path(os.environ["MESOS_SANDBOX"], "resources.json").read_text() == "mine"
    assert os.environ["SPARK_LOCAL_DIRS"].startswith(os.environ["MESOS_SANDBOX"])
    assert os.environ["FROM_SITE"] == "yes" and os.path.exists("lib.jar")
    yield shop.prices.RATE

sc = pyspark.SparkContext()
java = sc._jvm.java.lang
assert (sc.defaultParallelism, sc.appName, sc.sparkUser()) == (3, "my job", "guest")
assert java.System.getProperty("greeting") == "a b"
assert "/opt/classes" in java.System.getProperty("java.class.path")
assert "/opt/native" in java.System.getProperty("java.library.path")
assert java.Runtime.getRuntime().maxMemory() <= 600 << 20
print("total", sc.parallelize(range(3)).barrier().mapPartitions(check).sum())
"""
NOTEBOOK = """
import pyspark
sc = pyspark.SparkContext(conf=pyspark.SparkConf().set("spark.executor.memory", "8g"))
input()
sc.stop()
sc = pyspark.SparkContext(conf=pyspark.SparkConf().set("spark.executor.memory", "1g"))
print("rate", sc.parallelize([0], 1).map(lambda _: __import__("shop.prices").prices.RATE).sum())
"""


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def test_barrier_job_gets_its_options_and_uploads_despite_spark_env(tmp_path):
    site = f"SPARK_LOCAL_IP=127.0.0.9\nSPARK_LOCAL_DIRS={tmp_path}/site\nFROM_SITE=yes"
    write(tmp_path, {"job.py": OPTIONS_JOB, "home/conf/spark-env.sh": site, "note.txt": "note"})
    write(tmp_path, {"src/shop/prices.py": "RATE = 19", "resources.json": "mine"})
    write(tmp_path, {"src/extra.py": "", "path/on_path.py": ""})
    shutil.make_archive(tmp_path / "box", "zip", tmp_path / "src/shop")
    zipfile.ZipFile(tmp_path / "lib.jar", "w").close()
    for name in ("bin", "jars", "python"):
        (tmp_path / "home" / name).symlink_to(find_installation(os.environ).home / name)
    options = [
        *("--num-executors=1", "--executor-cores=3", "--name=my job", "--proxy-user=guest"),
        *("--upload=src/shop", "--upload=resources.json", "--py-files=src/extra.py"),
        *("--files=note.txt", "--archives=box.zip#box", "--jars=lib.jar", "--driver-memory=600MB"),
        *("--driver-class-path=/opt/classes", "--driver-library-path=/opt/native"),
        "--driver-java-options=-Dgreeting='a b' -XX:TieredStopAtLevel=1",
        f"-cspark.executorEnv.PYTHONPATH={tmp_path}/path",
    ]
    with Cluster(tmp_path) as mesos:
        mesos.start_agent("a", "cpus:3;mem:4096;disk:0")
        env = {"SPARK_HOME": str(tmp_path / "home")}
        with spark(mesos, "submit", *QUICK, *options, "job.py", env=env) as submit:
            assert submit.wait() == 0, submit.output[-4000:]
            assert "total 57" in submit.output
            assert "SPARK_LOCAL_DIRS,SPARK_LOCAL_IP" in submit.output


def test_notebook_sees_why_it_waits_and_imports_the_upload_of_a_secure_cluster(tmp_path):
    write(tmp_path, {"src/shop/prices.py": "RATE = 19"})
    state, log = tmp_path / "spark", tmp_path / "notebook.log"
    argv = ["sh", "-c", '. "$0"; exec "$@"', state / "env.sh", sys.executable, "-c", NOTEBOOK]
    options = [*QUICK, "--state-dir", state, "--upload", "src/shop"]
    with SecureCluster(tmp_path) as mesos, spark(mesos, "up", *options, env=mesos.env()) as up:
        mesos.start_agent()
        up.until(lambda: "ready " in up.output)
        mesos.restart_master()
        with (
            log.open("wb") as out,
            subprocess.Popen(
                argv, cwd=tmp_path, stdin=subprocess.PIPE, stdout=out, stderr=out
            ) as process,
        ):
            notebook = Command(process, log)
            notebook.until(lambda: "need 8192 MB, but workers allow 1024 MB" in notebook.output)
            children = psutil.Process(process.pid).children(recursive=True)
            process.communicate(b"\n", LIMIT_S)
        assert "rate 19" in notebook.output
        until(lambda: not any(map(is_alive, children)))


def test_sigkill_of_submit_leaves_no_temporary_files(tmp_path):
    program = "import pyspark\nsc = pyspark.SparkContext()\nprint('waiting')\nsc.range(1).count()"
    write(tmp_path, {"job.py": program})
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    java = f"-XX:TieredStopAtLevel=1 -Djava.io.tmpdir={temporary}"
    env = {"TMPDIR": str(temporary), "JAVA_TOOL_OPTIONS": java}
    with Cluster(tmp_path) as mesos, spark(mesos, "submit", "job.py", env=env) as submit:
        submit.until(lambda: "waiting" in submit.output.splitlines())
        assert any(temporary.glob("mesos-py-spark-*"))
        children = psutil.Process(submit.process.pid).children(recursive=True)
        submit.process.kill()
        until(lambda: not any(map(is_alive, children)), LIMIT_S)
        assert list(temporary.iterdir()) == []


def test_submit_says_why_executors_are_missing(tmp_path):
    write(
        tmp_path, {"job.py": "import pyspark, time\nsc = pyspark.SparkContext()\ntime.sleep(600)"}
    )
    options = [*QUICK, "--num-executors=3", "--total-executor-cores=2"]
    with Cluster(tmp_path) as mesos, spark(mesos, "submit", *options, "job.py") as submit:
        mesos.start_agent("a", "cpus:1;mem:4096;disk:0")
        submit.until(lambda: "has 1 of 2 executors" in submit.output)
        assert "no offer is large enough; see `mesos-py explain " in submit.output
        assert "is reduced to 2 by spark.cores.max=2" in submit.output
