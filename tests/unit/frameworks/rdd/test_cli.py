import json
import sys

import pytest
from click.testing import CliRunner

from frameworks.rdd import cli
from frameworks.rdd.submission import CONF_VARIABLE


@pytest.fixture
def become(monkeypatch):
    """Record the argv and environment that the command would have passed to execve."""
    for name in ("SPARK_HOME", "SPARK_CONF_DIR", "PYSPARK_PYTHON", "PYSPARK_DRIVER_PYTHON"):
        monkeypatch.delenv(name, raising=False)
    seen = []
    monkeypatch.setattr("os.execve", lambda path, argv, env: seen.append((argv, env)))
    return seen


def run(*words: str) -> tuple[int, str]:
    result = CliRunner().invoke(cli.command, list(words), env={"MESOS_PY_MASTER": None})
    error = f"{type(result.exception).__name__}: {result.exception}" if result.exception else ""
    return result.exit_code, result.output + error


def test_rdd_submit_execs_the_launcher_with_options_as_properties(become, tmp_path):
    script, module = tmp_path / "job.py", tmp_path / "helper.py"
    script.write_text("")
    module.write_text("")
    options = ["--master", "local[3]", "--executor-cores", "2", "--num-executors", "5"]
    options += ["-c", "spark.speculation=true", "--py-files", str(module)]
    assert run("submit", *options, str(script), "--flag", "x") == (0, "")
    ((argv, env),) = become
    assert argv == [
        sys.executable,
        "-P",
        "-m",
        "frameworks.rdd.launcher",
        str(script),
        "--flag",
        "x",
    ]
    assert json.loads(env[CONF_VARIABLE]) == {
        "spark.app.name": "job.py",
        "spark.dynamicAllocation.maxExecutors": "5",
        "spark.dynamicAllocation.minExecutors": "5",
        "spark.executor.cores": "2",
        "spark.master": "local[3]",
        "spark.speculation": "true",
        "spark.submit.pyFiles": str(module),
    }
    assert str(tmp_path) not in env.get("PYTHONPATH", "")


def test_options_and_conf_flags_override_the_properties_file(become, tmp_path):
    path = tmp_path / "conf"
    path.write_text("spark.mesos.role a\nspark.app.name of-file\nspark.cores.max 3\n")
    words = ["--properties-file", str(path), "--role", "b", "-c", "spark.cores.max=4"]
    assert run("shell", *words) == (0, "")
    conf = json.loads(become[0][1][CONF_VARIABLE])
    assert conf == {
        "spark.app.name": "of-file",
        "spark.mesos.role": "b",
        "spark.cores.max": "4",
    }


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("-c", "spark.executor.cores=none"), "spark.executor.cores"),
        (("-c", "nothing"), "--conf: 'nothing': must be NAME=VALUE"),
        (("--executor-memory", "a lot"), "--executor-memory: 'a lot'"),
        (("--py-files", "absent.py"), "--py-files: 'absent.py': does not exist"),
        (("--num-executors", "0"), "--num-executors"),
        (("--master", "yarn"), "master: 'yarn': is not supported"),
        (("--master", "local[x]"), "master: 'local[x]'"),
        (("--deploy-mode", "cluster"), "spark.submit.deployMode: 'cluster'"),
        (("--keytab", "file"), "requests a protection"),
        (("--name", "\udcff"), "is not valid UTF-8"),
        (("--master", f"local[{'9' * 5000}]"), "is not local"),
        (("--class", "Main"), "only Python programs"),
        (("--files", "."), "is not a file"),
        (("-c", "spark.x=" + "x" * 125_000), "in total"),
    ],
)
def test_invalid_submit_option_is_named_and_nothing_is_started(become, words, expected):
    code, output = run("shell", *words)
    assert code != 0
    assert expected in output
    assert become == []


def test_rdd_submit_with_a_missing_script_is_a_usage_error(become):
    code, output = run("submit", "absent.py")
    assert code == 2
    assert "absent.py" in output
    assert become == []


def test_missing_rdd_dependency_error_names_the_package_to_install(become, monkeypatch):
    monkeypatch.setitem(sys.modules, "cloudpickle", None)
    assert "pip install 'mesos-py[rdd]'" in run("shell")[1]
    assert become == []


def test_spark_submit_options_become_properties(become):
    words = ["--master", "localhost:5060", "--deploy-mode", "client", "--driver-memory", "2GB"]
    assert run("shell", *words) == (0, "")
    assert json.loads(become[0][1][CONF_VARIABLE])["spark.driver.memory"] == "2GB"


def test_executor_memory_option_accepts_a_fractional_size(become):
    assert run("shell", "--executor-memory", "1.5GB") == (0, "")
    assert json.loads(become[0][1][CONF_VARIABLE])["spark.executor.memory"] == "1536m"


def test_spark_defaults_file_is_skipped_with_a_warning_without_load_spark_defaults(
    become, tmp_path, monkeypatch
):
    (tmp_path / "spark-defaults.conf").write_text("spark.cores.max 3")
    monkeypatch.setenv("SPARK_CONF_DIR", str(tmp_path))
    assert "is read only with --load-spark-defaults" in run("shell")[1]
    assert run("shell", "--load-spark-defaults") == (0, "")
    assert ["spark.cores.max" in env[CONF_VARIABLE] for _, env in become] == [False, True]
