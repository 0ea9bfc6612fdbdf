"""The SDK examples, run on a real cluster as their docstrings describe."""

import json
import signal
import subprocess
import sys

import pytest

from tests.kit.local import LIMIT_S, Local, environment

ROOT = __file__.rpartition("/tests/")[0]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Local(tmp_path_factory.mktemp("c"), "--agents", "2") as local:
        yield local


def example(cluster, name, *args):
    return subprocess.run(
        [sys.executable, "-m", f"examples.{name}", *map(str, args)],
        cwd=ROOT,
        env=environment(cluster.master),
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )


def frameworks(cluster):
    return cluster.json("frameworks")


def test_hello_example_runs_five_tasks_and_unregisters(cluster):
    ended = example(cluster, "hello")
    assert ended.returncode == 0, ended.stderr
    assert ended.stdout.count("FINISHED") == 5
    assert frameworks(cluster) == []


@pytest.mark.extended
def test_hello_example_without_a_master_fails_and_names_the_address():
    ended = subprocess.run(
        [sys.executable, "-m", "examples.hello"],
        cwd=ROOT,
        env=environment("127.0.0.1:1"),
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )
    assert ended.returncode == 1
    assert "MasterUnreachable" in ended.stderr
    assert "127.0.0.1:1" in ended.stderr


@pytest.mark.extended
def test_batch_example_retries_times_out_and_summarizes_commands(cluster, tmp_path):
    commands = tmp_path / "commands.txt"
    commands.write_text(
        "# a comment\n\necho one\nexit 3\ntest $BATCH_ATTEMPT = 2\nsleep 600\necho last\n"
    )
    ended = example(cluster, "batch", commands, "--retries", 1, "--limit", 2.5)
    assert ended.returncode == 1, ended.stderr
    assert "3 of 5 commands succeeded" in ended.stdout
    assert "TIMED OUT" in ended.stdout
    assert frameworks(cluster) == []


def test_batch_example_exits_0_when_all_commands_succeed(cluster, tmp_path):
    commands = tmp_path / "commands.txt"
    commands.write_text("true\n" * 20)
    ended = example(cluster, "batch", commands)
    assert ended.returncode == 0, ended.stderr
    assert "20 of 20" in ended.stdout


def test_explain_shows_the_unsatisfiable_request_of_the_batch_example(cluster, tmp_path):
    commands = tmp_path / "commands.txt"
    commands.write_text("true\n")
    batch = subprocess.Popen(
        [sys.executable, "-m", "examples.batch", str(commands), "--cpus", "10000"],
        cwd=ROOT,
        env=environment(cluster.master),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    try:
        while not any(row["connected"] for row in frameworks(cluster)):
            assert batch.poll() is None
        output = ""
        while "10000" not in output:
            assert batch.poll() is None
            output = cluster.cli("explain", "--json").out.decode()
        assert "cpus" in json.dumps(output)
    finally:
        batch.send_signal(signal.SIGINT)
        batch.communicate(timeout=LIMIT_S)
    assert frameworks(cluster) == []


def test_custom_executor_example_completes_its_tasks_and_prints_the_prime_count(cluster):
    ended = example(cluster, "custom_executor")
    assert ended.returncode == 0, ended.stderr
    assert "9,592 primes below 100,000" in ended.stdout
    done = [int(line.split()[-2]) for line in ended.stdout.splitlines() if "has done" in line]
    assert sum(done) == 6
    assert frameworks(cluster) == []


def test_mapreduce_examples_match_the_equivalent_shell_pipelines(cluster, tmp_path):
    (tmp_path / "alpha.py").write_text("import beta\nimport sys\n\nprint(beta.x)\n")
    (tmp_path / "beta.py").write_text("from gamma import y\nx = y\n")
    (tmp_path / "gamma.py").write_text("import beta\ny = 1\n")
    ended = example(cluster, "mapreduce_programs", tmp_path)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    rows = [line.split("  ") for line in ended.stdout.splitlines()]
    assert [row[0] for row in rows] == ["word count", "inverted index", "join", "sort"]
    # Two import beta, one imports gamma.
    assert " 3 lines" in ended.stdout
