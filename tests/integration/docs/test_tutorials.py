"""Run every command of the quick start and the tutorials."""

import subprocess
import sys

import pytest

from tests.kit.manual import blocks, follow
from tests.kit.wheels import wheelhouse


def test_quick_start_prints_the_documented_output(tmp_path):
    follow("docs/quickstart.md", tmp_path)


def test_quick_start_installs_the_same_environment_as_the_readme():
    (install,) = blocks("sh", "docs/quickstart.md")
    *shared, activate = install.splitlines()
    assert blocks("sh", "README.md")[0].splitlines()[:2] == shared
    assert blocks("sh", "docs/operations/install.md")[0].splitlines() == shared
    assert activate == ". ~/.venvs/mesos-py/bin/activate"


def test_lab_tutorial_prints_the_documented_output(project_directory):
    follow("docs/tutorials/lab.md", project_directory)


def test_commands_tutorial_prints_the_documented_output(tmp_path):
    follow("docs/tutorials/commands.md", tmp_path)


def test_functions_tutorial_prints_the_documented_output(tmp_path):
    follow("docs/tutorials/functions.md", tmp_path)


def test_two_teams_tutorial_prints_the_documented_output(tmp_path):
    follow("docs/tutorials/two-teams.md", tmp_path)


def test_framework_tutorial_prints_the_documented_output(tmp_path):
    follow("docs/tutorials/framework.md", tmp_path)


@pytest.fixture(scope="module")
def programs_of_a_wheel(tmp_path_factory):
    directory = tmp_path_factory.mktemp("wheel")
    wheelhouse(wheels := directory / "wheels")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", directory / "venv"], check=True)
    programs = directory / "venv/bin"
    pip = [sys.executable, "-m", "pip", "--python", programs / "python", "install", "--quiet"]
    subprocess.run([*pip, "--no-index", "-f", wheels, "mesos-py"], cwd=directory, check=True)
    return programs


@pytest.mark.needs("curl")
def test_service_tutorial_prints_the_documented_output_from_a_wheel_without_extras(
    tmp_path, programs_of_a_wheel
):
    follow("docs/tutorials/service.md", tmp_path, programs_of_a_wheel)


@pytest.mark.extended
def test_commands_tutorial_works_from_a_wheel_without_extras(tmp_path, programs_of_a_wheel):
    follow("docs/tutorials/commands.md", tmp_path, programs_of_a_wheel)


@pytest.mark.parametrize(
    ("step", "message"), [("$ echo one\ntwo", "expected:"), ("$ false", "exit code 1")]
)
def test_page_with_wrong_output_or_a_failing_command_is_rejected(tmp_path, step, message):
    page = tmp_path / "page.md"
    page.write_text(f"```console\n$ mesos-py local --port 5060 --agents 0\n{step}\n```\n")
    with pytest.raises(AssertionError, match=message):
        follow(str(page), tmp_path)
