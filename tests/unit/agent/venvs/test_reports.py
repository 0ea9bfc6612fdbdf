"""Which reports of installed versions the agent accepts, and how a report is used again."""

import os

import pytest

from agent.venvs import REPORT, reports, requirements
from tests.kit.projects import write

PATH = f"task/.venv/{REPORT}"


def read(work_dir):
    return reports.read(str(work_dir), ("task",))


def test_report_has_the_python_version_and_the_packages(tmp_path):
    found = read(write(tmp_path, {PATH: "3.13.2\na==1\nb @ git+https://host/b@1f\n"}))
    assert (found.python, found.packages) == ("3.13.2", ["a==1", "b @ git+https://host/b@1f"])


@pytest.mark.parametrize(
    "text",
    [
        "",
        "a==1\n",
        "3.13\n--find-links x\n",
        "3.13\na\0\n",
        "3.13\n" + "a==1\n" * reports.MAX_BYTES,
    ],
    ids=["empty", "no Python", "option", "null", "too large"],
)
def test_malformed_report_is_ignored(tmp_path, text):
    assert read(write(tmp_path, {PATH: text})) is None


@pytest.mark.parametrize("link", [PATH, "task/.venv"])
def test_report_behind_a_link_is_ignored(tmp_path, link):
    (write(tmp_path, {PATH: "3.13\n"}) / link).rename(tmp_path / "elsewhere")
    (tmp_path / link).symlink_to(tmp_path / "elsewhere")
    assert read(tmp_path) is None


def test_fifo_in_place_of_a_report_does_not_block(tmp_path):
    (tmp_path / PATH).parent.mkdir(parents=True)
    os.mkfifo(tmp_path / PATH)
    assert read(tmp_path) is None


def test_pinned_commit_gets_the_credentials_of_its_own_repository():
    lines = ["git+https://${TOKEN}@host/a.git@main#egg=a", "b @ git+https://host/b.git"]
    pins = "a @ git+https://host/a.git@1f", "b @ git+https://host/b.git@2e"
    found = [requirements.with_credentials(each, lines) for each in pins]
    assert found == ["a @ git+https://${TOKEN}@host/a.git@1f", pins[1]]
