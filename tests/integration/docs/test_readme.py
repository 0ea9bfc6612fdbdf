"""Run the examples in the README, the quick start and the SDK guides."""

import os
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.local import LIMIT_S, Local, environment
from tests.kit.wheels import wheelhouse

ROOT = Path(__file__).parents[3]
README = (ROOT / "README.md").read_text()
# The fixtures provide the environment and the cluster.
NOT_RUN = (". .venv/bin/activate", "mesos-py local --agents 3 --port 5060")


def blocks(language: str, page: str = "docs/quickstart.md") -> list[str]:
    text = (ROOT / page).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def session(*, jobs: bool = False) -> tuple[str, str]:
    """Return the console blocks about jobs, or the others, as a script and its expected output."""
    chosen = [each for each in blocks("console") if ("mesos-py job " in each) == jobs]
    script: list[str] = []
    wanted: list[str] = []
    skipped = False
    for line in "".join(chosen).splitlines():
        if line.startswith("$ "):
            command = line.removeprefix("$ ")
            skipped = command in NOT_RUN
            if not skipped:
                script.append(command)
            if command.endswith("&"):
                # Wait for the background task, as a reader would.
                script.append("until mesos-py tasks 2>&1 | grep -q RUNNING; do sleep 0.1; done")
        elif not skipped:
            wanted.append(line)
    return "\n".join(script), "".join(f"{line}\n" for line in wanted)


def matches(wanted: str, got: str) -> bool:
    """Match `got` against `wanted`, treating `...` as a wildcard and collapsing whitespace."""
    first, *others = (" ".join(part.split()) for part in wanted.split("..."))
    got = " ".join(got.split())
    if not got.startswith(first) or not got.endswith(others[-1]):
        return False
    at = len(first)
    for part in others:
        at = got.find(part, at)
        if at < 0:
            return False
        at += len(part)
    return True


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Local]:
    with Local(tmp_path_factory.mktemp("readme"), "--agents", "3") as cluster:
        yield cluster


@pytest.fixture
def env(cluster) -> dict[str, str]:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return {**environment(cluster.master), "PATH": path}


def test_quickstart_commands_print_the_documented_output(cluster, env, tmp_path):
    script, wanted = session()
    ended = subprocess.run(
        ["bash", "-c", script],
        cwd=tmp_path,
        env=env,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=2 * LIMIT_S,
    )
    assert matches(wanted, ended.stdout), ended.stdout


@pytest.mark.needs("curl")
def test_quickstart_jobs_print_the_documented_output_from_a_wheel_without_extras(tmp_path):
    wheelhouse(wheels := tmp_path / "wheels")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    programs = tmp_path / "venv/bin"
    pip = [sys.executable, "-m", "pip", "--python", programs / "python", "install", "--quiet"]
    subprocess.run([*pip, "--no-index", "-f", wheels, "mesos-py"], cwd=tmp_path, check=True)
    for text in blocks("toml"):
        (tmp_path / f"{tomllib.loads(text)['name']}.toml").write_text(text)
    script, wanted = session(jobs=True)
    output = subprocess.check_output(
        ["mesos-py", "local", "--agents", "3", "--", "bash", "-c", f"exec 2>&1\n{script}\ntrue"],
        cwd=tmp_path,
        env={**environment(), "PATH": f"{programs}:{os.environ['PATH']}", "no_proxy": "*"},
        text=True,
        timeout=4 * LIMIT_S,
    )
    assert matches(wanted, output), output


def test_quickstart_framework_example_runs_to_completion(cluster, env, tmp_path):
    (code,) = blocks("python")
    ended = subprocess.run(
        [sys.executable, "-c", code],
        cwd=tmp_path,
        env=env,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )
    assert (ended.returncode, ended.stderr) == (0, "")
    assert re.search(r"^hello-\d FINISHED Command exited with status 0$", ended.stdout, re.M)


def test_scheduler_guide_example_retries_a_failure_and_returns_its_exit_code(env, tmp_path):
    code = blocks("python", "docs/sdk/schedulers.md")[0]
    assert len(code.splitlines()) < 50
    flaky = f"test -e {tmp_path}/ran || {{ touch {tmp_path}/ran; exit 1; }}"
    ended = subprocess.run(
        [sys.executable, "-c", code, "true", flaky, "exit 3"],
        cwd=tmp_path,
        env=env,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )
    assert (ended.returncode, ended.stderr) == (3, "")
    outcomes = sorted(line.split(": ")[:2] for line in ended.stdout.splitlines())
    assert outcomes == [
        *[["exit 3", "failed"]] * 3,
        [flaky, "failed"],
        [flaky, "finished"],
        ["true", "finished"],
    ]


def test_the_first_command_of_the_readme_runs(env, tmp_path):
    script = next(each for each in blocks("sh", "README.md") if each.startswith("mesos-py "))
    output = subprocess.check_output(
        ["bash", "-c", script], cwd=tmp_path, env=env, text=True, timeout=2 * LIMIT_S
    )
    assert sorted(re.findall(r"hello from task (\d)", output)) == ["0", "1", "2"]


def test_example_tests_in_the_sdk_guides_pass(tmp_path):
    (tmp_path / "hello.py").write_text(blocks("python")[0])
    (tmp_path / "upper.py").write_text(blocks("python", "docs/sdk/executors.md")[0])
    tests = blocks("python", "docs/sdk/testing.md") + blocks("python", "docs/sdk/plugins.md")
    for number, code in enumerate(tests):
        (tmp_path / f"test_{number}.py").write_text(code)
    subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "--disable-plugin-autoload"],
        cwd=tmp_path,
        check=True,
        timeout=2 * LIMIT_S,
    )


def test_relative_links_in_the_docs_point_to_existing_files():
    patterns = ("*.md", "docs/**/*.md", "frameworks/*/README.md", "examples/*/README.md")
    for page in (path for pattern in patterns for path in ROOT.glob(pattern)):
        for target in re.findall(r"\]\(([^)#:]+)[)#]", page.read_text()):
            assert (page.parent / target).exists(), f"{page.name}: {target}"


def test_make_targets_named_in_the_readme_exist():
    targets = set(re.findall(r"^make ([a-z-]+) ", README, re.MULTILINE))
    assert targets == {"demo", "test", "test-system"}
    for target in targets:
        assert f"\n{target}:" in (ROOT / "Makefile").read_text()
