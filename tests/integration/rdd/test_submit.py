"""What a program sees under `rdd submit` and `rdd shell`."""

import subprocess
import sys
from pathlib import Path

import pytest

from frameworks.rdd.usermodules import ROOT
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, environment

PROGRAM = """
import os, subprocess, sys
import frameworks, master.names
from pyspark.sql import SparkSession

def seen(_):
    import agent, pyspark
    return agent.NAME, master.names.NAME, frameworks.name(), pyspark.Row(a=1)

with SparkSession.builder.config("spark.executorEnv.MINE", "set").getOrCreate() as spark:
    one = spark.sparkContext.parallelize([0], 1)
    assert one.map(seen).first() == seen(0) == ("a", "m", "f", (1,))
    assert one.map(frameworks.name).first() == "f"
    env = dict(line.partition("=")[::2] for line in one.pipe("env").collect())
    assert env["MINE"] == "set"
    assert env.get("PYTHONPATH") in (None, sys.argv[1]), env["PYTHONPATH"]
subprocess.run([sys.executable, "-P", "-c", "import pyspark; print(pyspark.NAME)"], check=True)
"""
TRAP = "raise SystemExit('executed ' + __file__)"


def rdd(directory, command, *words, stdin="", **env):
    program = str(Path(sys.executable).with_name("mesos-py"))
    return subprocess.run(
        [program, "rdd", command, "-c", "spark.ui.enabled=false", *words],
        cwd=directory,
        env=environment() | env,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )


@pytest.fixture(params=["local", "cluster"])
def master(request, tmp_path):
    if request.param == "local":
        yield "local[1]"
        return
    with Cluster(tmp_path) as cluster:
        cluster.start_agents("a", resources="cpus:1;mem:1200")
        yield cluster.address


def test_rdd_submit_makes_user_modules_and_pyspark_importable_in_driver_and_executors(
    tmp_path, master
):
    work = tmp_path / "user"
    files = {
        "job.py": PROGRAM,
        "lib/agent.py": "NAME = 'a'",
        "master/names.py": "NAME = 'm'",
        "frameworks.py": "def name(_=None): return 'f'",
        "site/pyspark/__init__.py": "NAME = 'real'",
        **dict.fromkeys(("mesos_py.py", "grpc.py", "shlex.py", "lib/secrets.py"), TRAP),
    }
    for name, text in files.items():
        (work / name).parent.mkdir(parents=True, exist_ok=True)
        (work / name).write_text(text)
    words = ["--master", master, "--py-files", "lib/agent.py", "job.py", str(work / "site")]
    done = rdd(work, "submit", *words, PYTHONPATH=f"{work / 'site'}:{ROOT}")
    assert (done.returncode, done.stdout) == (0, "real\n"), done.stderr


@pytest.mark.extended
def test_rdd_shell_provides_a_spark_session_and_imports_no_files_from_the_cwd(tmp_path):
    for name in ("agent", "master", "frameworks", "mesos_py"):
        (tmp_path / f"{name}.py").write_text(TRAP)
    lines = "import pyspark\nprint(spark.sparkContext.range(1).map(pyspark.Row('n')).first())\n"
    done = rdd(tmp_path, "shell", "--master", "local[1]", stdin=lines + "sc.stop()\n")
    assert done.stdout == "Row(n=0)\n", done.stderr


@pytest.mark.extended
def test_rdd_engine_errors_are_one_line_and_program_errors_keep_their_traceback(tmp_path):
    (tmp_path / "job.py").write_text("import pyspark\npyspark.SparkContext('yarn')")
    done = rdd(tmp_path, "submit", "job.py")
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert done.stderr.startswith("mesos-py: error: job.py:2: InvalidValue: master: 'yarn'")
    (tmp_path / "job.py").write_text("1 / 0")
    done = rdd(tmp_path, "submit", "job.py")
    assert (done.returncode, done.stderr.count("File ")) == (1, 1)
    assert "ZeroDivisionError" in done.stderr
