"""The command line, with a fake Spark installation and without a cluster."""

import importlib.util
import json
import os
import subprocess
from contextlib import nullcontext

import pytest
from click.testing import CliRunner

from frameworks.runtime.java_properties import format_properties
from frameworks.spark import cli, shared, submit
from frameworks.spark.installation import find_installation
from mesos_py import InvalidValue, MesosPyError
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.formats import UnsupportedFormat


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def install(directory, spark="4.1.0", java="17.0.1"):
    write(directory / f"spark/jars/spark-core_2.13-{spark}.jar")
    write(directory / "spark/bin/load-spark-env.sh", 'set -a; . "$SPARK_HOME/conf/spark-env.sh"')
    write(directory / "java/bin/java").chmod(0o755)
    write(directory / "java/release", f'IMPLEMENTOR="x"\nJAVA_VERSION="{java}"\n')
    return {"SPARK_HOME": str(directory / "spark"), "JAVA_HOME": str(directory / "java")}


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that runs a command and returns the properties and arguments of Spark."""
    for name in ("SPARK_CONF_DIR", "MESOS_PY_MASTER", "MESOS_PY_SPARK_STATE_DIR"):
        monkeypatch.delenv(name, raising=False)
    for name, value in {**install(tmp_path), "XDG_STATE_HOME": str(tmp_path)}.items():
        monkeypatch.setenv(name, value)
    calls = []

    def record(spark, conf, arguments, *args, **options):
        calls.append((dict(conf), arguments, options))
        return 0

    monkeypatch.setattr(submit, "run_alone", record)
    monkeypatch.setattr(submit, "_run_driver", record)
    monkeypatch.setattr(submit.signal, "signal", lambda *args: None)

    def invoke(*args):
        result = CliRunner().invoke(cli.command, args, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return calls[-1] if calls else result.output

    return invoke


@pytest.fixture
def state(tmp_path):
    """Return the default state directory, as a running `spark up` leaves it."""
    directory = tmp_path / "mesos-py/spark"
    status = {
        "pid": os.getpid(),
        "master": shared.fingerprint("127.0.0.1:5060"),
        "framework_id": "f-1",
        "version": "4.1.0",
        "url": "spark://h:1",
        "ui": "",
        "applications": [{"id": "app-1", "name": "[b]job", "cores": 0, "problem": "too large"}],
        "workers": [],
        "waiting": "",
    }
    write(directory / "status.json", json.dumps(status))
    conf = {
        "master": "spark://h:1",
        "executor.cores": "2",
        "executor.memory": "1g",
        "cores.max": "8",
        "mesos_py.added": "",
    }
    text = format_properties({f"spark.{name}": value for name, value in conf.items()})
    write(directory / "spark-conf/spark-defaults.conf", text)
    lock = DirectoryLock(directory)
    yield directory
    lock.release()


@pytest.mark.parametrize(
    ("versions", "advice"),
    [
        ({"spark": "3.4.4"}, "Spark 3.4.4 .* not supported: install Spark 3.5 or newer"),
        ({"java": "1.8.0_392"}, "Java 8 .* too old. Spark 4.1.0 needs Java 17 or newer"),
    ],
)
def test_too_old_spark_or_java_version_is_named_in_the_error(tmp_path, versions, advice):
    with pytest.raises(MesosPyError, match=advice):
        find_installation(install(tmp_path, **versions))


def test_missing_spark_or_java_error_gives_installation_advice(tmp_path, monkeypatch):
    environ = install(tmp_path, spark="3.5.1", java="1.8.0")
    on_path = {"SPARK_HOME": environ["SPARK_HOME"], "PATH": str(tmp_path / "java/bin")}
    assert find_installation(on_path) == find_installation(environ)
    with pytest.raises(MesosPyError, match=r"Java is not installed.*apt-get install default-jre"):
        find_installation(on_path | {"PATH": str(tmp_path)})
    for name in environ:
        with pytest.raises(InvalidValue, match=f"{name}: '/none': has no"):
            find_installation(environ | {name: "/none"})
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    with pytest.raises(MesosPyError, match=r"pip install 'mesos-py\[spark\]'"):
        find_installation({})


def test_options_reach_spark_and_the_applications_arguments_are_left_alone(run):
    options = ["--master", "mesos://m:1", "--class=a.B", "--driver-java-options", "-Da='b c'"]
    _, arguments, cluster = run("submit", *options, "a.jar", "--master", "x", "--help")
    assert arguments == [
        *("--class", "a.B", "--driver-java-options", "-Da='b c'"),
        *("a.jar", "--master", "x", "--help"),
    ]
    assert (cluster["master"], cluster["name"]) == ("m:1", "a.jar")


def test_properties_have_the_precedence_of_spark_submit(run, tmp_path):
    write(tmp_path / "spark/conf/spark-defaults.conf", "a 0\nb 0\nc 0")
    file = str(write(tmp_path / "own.conf", "b 1\nc 1"))
    assert run("submit", "x.py")[0] == {"a": "0", "b": "0", "c": "0"}
    assert run("submit", "--properties-file", file, "x.py")[0] == {"b": "1", "c": "1"}
    options = ["--load-spark-defaults", "--properties-file", file, "-c", "c=2=3"]
    options += ["--executor-cores", "4", "-c", "spark.executor.cores=5"]
    expected = {"a": "0", "b": "1", "c": "2=3", "spark.executor.cores": "4"}
    assert run("submit", *options, "x.py")[0] == expected


def test_unused_spark_mesos_properties_log_a_warning(run, caplog):
    run("submit", "-c", "spark.mesos.coarse=true", "-c", "spark.mesos.role=a", "x.py")
    assert caplog.messages == ["property has no effect name=spark.mesos.coarse"]


@pytest.mark.parametrize(
    "args",
    [
        ["submit", "--master", "local[2]", "x.py"],
        ["submit", "--conf", "spark.master=yarn", "x.py"],
        ["submit", "--conf", "nothing", "x.py"],
        ["submit", "--queue", "q", "x.py"],
        ["submit", "--state-dir", "/none", "x.py"],
        ["up", "--max-workers", "0"],
        ["up", "--min-workers", "101"],
    ],
)
def test_invalid_option_error_names_the_option_and_value(run, args):
    with pytest.raises(InvalidValue) as caught:
        run(*args)
    assert (caught.value.field, str(caught.value.value)) == tuple(args[1:3])


def test_spark_submit_reuses_a_shared_spark_cluster_only_on_the_same_master(run, state):
    conf, _, _ = run("submit", "--num-executors", "3", "x.py")
    assert (conf["spark.master"], conf["spark.cores.max"]) == ("spark://h:1", "6")
    assert run("submit", "--master", "other:5060", "x.py")[2]["master"] == "other:5060"


@pytest.mark.parametrize(
    ("option", "value", "reason"),
    [
        ("--executor-memory", "2g", "exceeds the shared cluster's workers, which allow 1g"),
        ("--executor-cores", "3", "which allow 2"),
        ("--role", "web", "must be given to `spark up`"),
        ("--upload", "lib", "must be given to `spark up`"),
        ("--host", "h", "must be given to `spark up`"),
        ("--deploy-mode", "cluster", "is not supported"),
        ("--master", "other:5060", "has a cluster on another --master"),
    ],
)
def test_submit_rejects_options_unsupported_on_a_shared_spark_cluster(
    run, state, option, value, reason
):
    with pytest.raises(InvalidValue, match=reason):
        run("submit", "--state-dir", str(state), option, value, "x.py")


def test_status_shows_why_a_spark_application_cannot_run(run, state):
    assert "[b]job" in run("status")
    assert json.loads(run("status", "--json"))[0]["applications"][0]["problem"] == "too large"


def test_stale_status_of_a_killed_spark_cluster_is_reported_as_not_running(run, state):
    (state / "lock").unlink()
    (state / "lock").touch()
    for name in ("status", "down"):
        with pytest.raises(MesosPyError, match="no Spark cluster is running"):
            run(name)


def test_newer_spark_cluster_status_format_is_refused(run, state):
    write(state / "status.json", '{"format": 2}')
    with pytest.raises(UnsupportedFormat):
        run("status")


def test_spark_up_refuses_a_state_directory_with_foreign_files(run, tmp_path):
    own = write(tmp_path / "project/env.sh", "mine")
    with pytest.raises(InvalidValue, match=r"contains env\.sh"):
        run("up", "--state-dir", str(own.parent))
    assert list(own.parent.iterdir()) == [own]


def test_spark_env_supplies_java_and_default_sizes(run, tmp_path, monkeypatch):
    lines = [f"JAVA_HOME={tmp_path}/java", "SPARK_EXECUTOR_MEMORY=3g", "SPARK_EXECUTOR_CORES=2"]
    lines += ["echo noise", "SPARK_MASTER_OPTS='-Dx=y -Dspark.deploy.defaultCores=8'"]
    write(tmp_path / "spark/conf/spark-env.sh", "\n".join(lines))
    monkeypatch.setenv("JAVA_HOME", "/none")
    assert run("submit", "--executor-cores", "4", "x.py")[0] == {
        "spark.executor.cores": "4",
        "spark.executor.memory": "3g",
        "spark.deploy.defaultCores": "8",
    }


def test_spark_env_that_exits_is_reported(run, tmp_path):
    write(tmp_path / "spark/conf/spark-env.sh", "echo no licence; exit 3")
    with pytest.raises(MesosPyError, match=r"spark-env\.sh exited with status 3: no licence"):
        run("submit", "x.py")


def test_command_variables_override_spark_env_and_the_rest_of_it_applies(tmp_path):
    spark = find_installation(install(tmp_path))
    write(spark.home / "conf/spark-env.sh", "A=site; B=site; ulimit -n 99")
    write(spark.home / "bin/show", '#!/bin/sh\necho "$A,$B,$(ulimit -n),$1"').chmod(0o755)
    argv = [*spark.command("show", {"A": "it's $ours"}), "a b"]
    assert subprocess.check_output(argv, env=spark.environment) == b"it's $ours,site,99,a b\n"


def test_submit_with_an_upload_gets_its_own_cluster(run, state, monkeypatch):
    monkeypatch.setattr(cli, "uploaded", lambda paths, *args, **options: nullcontext([*paths]))
    assert run("submit", "--upload", "lib", "x.py")[2]["uris"] == ["lib"]


def test_jar_application_gets_no_memory_for_python(run):
    assert [run("submit", name)[2]["python"] for name in ("a.jar", "a.py")] == [False, True]


def test_shared_submit_shows_new_warnings_and_repeats_a_memory_kill(
    run, state, monkeypatch, capsys
):
    shared._warn(state, "earlier")
    monkeypatch.setattr(submit, "_run_driver", lambda *_: shared._warn(state, "out of memory") or 1)
    assert submit.run_shared(None, {}, [], state, python=True) == 1
    lines = capsys.readouterr().err.splitlines()
    assert [line for line in lines if line.startswith("mesos-py")] == [
        "mesos-py: out of memory"
    ] * 2
