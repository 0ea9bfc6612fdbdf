"""The top-level `hadoop` command and its generated home directory."""

import io
import os
import shlex
import subprocess
import sys

import pytest

from frameworks.mapreduce.hadoop import home, main
from frameworks.mapreduce.hadoop.arguments import Streams
from tests.kit.mapreduce.mrjob_logs import STREAMING_JAR


def run(*words):
    out, err = io.BytesIO(), io.StringIO()
    code = main.run(list(words), Streams(io.BytesIO(), out, err))
    return code, out.getvalue().decode(), err.getvalue()


def test_version_output_starts_with_a_hadoop_version():
    code, out, _ = run("version")
    assert code == 0
    assert out.splitlines()[0] == "Hadoop 3.3.6"


def test_unknown_hadoop_command_suggests_the_closest_match():
    code, _, err = run("verson")
    assert code == 255
    assert "did you mean version?" in err


def test_hadoop_without_a_command_exits_with_255_and_help_with_0():
    assert run()[0] == 255
    assert run("--help")[0] == 0


def test_missing_jar_prints_hadoops_error_message():
    code, _, err = run("jar", "/nope/other.jar")
    assert code == 255
    assert err == "Not a valid JAR: /nope/other.jar\n"


def test_non_streaming_jar_is_rejected(tmp_path):
    jar = tmp_path / "wordcount.jar"
    jar.touch()
    code, _, err = run("jar", str(jar))
    assert code == 255
    assert "Java is not supported" in err


def test_a_bad_option_fails_as_hadoop_streaming_does():
    code, _, err = run("jar", "hadoop-streaming.jar", "-maper", "x")
    assert code == 1
    assert "did you mean -mapper" in err
    assert err.endswith("Streaming Command Failed!\n")


def test_hadoop_jar_with_an_explicit_main_class_shows_the_streaming_help():
    code, out, _ = run(
        "jar", "hadoop-streaming-2.7.jar", "org.apache.hadoop.streaming.HadoopStreaming", "-help"
    )
    assert code == 0
    assert "-numReduceTasks N" in out


# ---- hadoop-home ---------------------------------------------------------------------------


def environment(script, **given):
    """Return the variables that the script exports before it starts the program."""
    text = script.read_text()
    head, _, _ = text.partition("exec ")
    clean = {"PATH": os.environ["PATH"], **given}
    done = subprocess.run(["sh", "-c", f"{head}env"], env=clean, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return dict(line.partition("=")[::2] for line in done.stdout.splitlines())


@pytest.fixture
def directory(tmp_path):
    # A name that needs shell quoting.
    return tmp_path / "it's a home"


def test_hadoop_home_contains_bin_hadoop_and_a_streaming_jar(directory):
    home.make(directory)
    assert os.access(directory / "bin" / "hadoop", os.X_OK)
    (jar,) = directory.rglob("*.jar")
    assert STREAMING_JAR.match(jar.name)


def test_environment_overrides_the_hadoop_home_defaults(directory):
    home.make(directory, local=2)
    script = directory / "bin" / "hadoop"
    found = environment(script)
    assert found["MESOS_PY_MAPREDUCE_FS"] == f"file://{directory}/fs"
    assert found["MESOS_PY_MAPREDUCE_LOCAL"] == "2"
    assert found["MESOS_PY_HADOOP_HOME"] == str(directory)
    given = environment(script, MESOS_PY_MASTER="m:1", MESOS_PY_MAPREDUCE_FS="s3://b")
    assert given["MESOS_PY_MAPREDUCE_FS"] == "s3://b"
    assert "MESOS_PY_MAPREDUCE_LOCAL" not in given


def test_recreating_hadoop_home_updates_defaults_and_keeps_files(directory):
    home.make(directory, local=2)
    (directory / "fs" / "kept").write_text("x")
    home.make(directory, tracker="http://t:1")
    found = environment(directory / "bin" / "hadoop")
    assert found["MESOS_PY_MAPREDUCE_TRACKER"] == "http://t:1"
    assert "MESOS_PY_MAPREDUCE_LOCAL" not in found
    assert (directory / "fs" / "kept").read_text() == "x"


def test_generated_hadoop_script_is_valid_shell_and_forwards_arguments(directory):
    home.make(directory, master="zk://a/b", fs="hdfs://nn:8020/")
    text = (directory / "bin" / "hadoop").read_text()
    assert shlex.split(text.splitlines()[-1])[-1] == "$@"
    assert environment(directory / "bin" / "hadoop")["MESOS_PY_MASTER"] == "zk://a/b"


def test_missing_pip_extra_is_reported_without_a_traceback():
    code = f"import sys; sys.modules['msgspec'] = None; from {main.__name__} import main; main()"
    done = subprocess.run([sys.executable, "-c", code, "fs", "-ls"], capture_output=True, text=True)
    assert done.stderr == "hadoop: msgspec is not installed: pip install 'mesos-py[mapreduce]'\n"
