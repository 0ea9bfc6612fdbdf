"""Run the examples in the README and the SDK guides."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.local import LIMIT_S, Local, environment
from tests.kit.manual import blocks

ROOT = Path(__file__).parents[3]
README = (ROOT / "README.md").read_text()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Local]:
    with Local(tmp_path_factory.mktemp("readme"), "--agents", "3") as cluster:
        yield cluster


@pytest.fixture
def env(cluster) -> dict[str, str]:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return {**environment(cluster.master), "PATH": path}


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
    (tmp_path / "hello.py").write_text(blocks("python", "docs/tutorials/framework.md")[0])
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
    folders = "docs agent bench examples frameworks master mesos_py tests tools"
    pages = [page for folder in folders.split() for page in (ROOT / folder).rglob("*.md")]
    for page in [*ROOT.glob("*.md"), *(each for each in pages if "node_modules" not in each.parts)]:
        for target in re.findall(r"\]\(([^)#:]+)[)#]", page.read_text()):
            assert (page.parent / target).exists(), f"{page.name}: {target}"


def test_make_targets_named_in_the_readme_exist():
    targets = set(re.findall(r"^make ([a-z-]+) ", README, re.MULTILINE))
    assert targets == {"demo", "test", "test-system"}
    for target in targets:
        assert f"\n{target}:" in (ROOT / "Makefile").read_text()
