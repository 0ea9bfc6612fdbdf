"""Run the examples of "How the cluster is shared"."""

import contextlib
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from tests.kit.local import LIMIT_S, Local
from tests.kit.waiting import until

PAGE = (Path(__file__).parents[3] / "docs/concepts/sharing.md").read_text()


def examples(heading):
    """Return the arguments and the documented output of each `mesos-py` command of a section."""
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    (block,) = re.findall(r"^```console\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
    found = re.findall(r"^\$ mesos-py (.*?)(?: 2> \S+)?(?: &)?\n([^$]*)", block, re.MULTILINE)
    return [(shlex.split(line), output.splitlines()) for line, output in found]


@pytest.fixture
def run(tmp_path):
    """Yield a function that starts an example and waits for its output, or else for its tasks."""
    (options,) = re.findall(r"^mesos-py local --port 5060 (.*)", PAGE, re.MULTILINE)
    with Local(tmp_path, *shlex.split(options)) as cluster, contextlib.ExitStack() as stack:

        def start(arguments, lines):
            name = arguments[arguments.index("--name") + 1]
            log = tmp_path / f"{name}.log"
            with log.open("wb") as file:
                streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
                process = stack.enter_context(cluster.start(*arguments, **streams))
            stack.callback(process.terminate)
            for line in lines:
                text = ".*".join(map(re.escape, line.split("...")))
                # The time that is left depends on the speed of the machine.
                pattern = re.compile("(?m)^" + text.replace("50", r"\d+") + "$")
                with contextlib.suppress(AssertionError):
                    until(lambda pattern=pattern: pattern.search(log.read_text()), LIMIT_S)
                assert pattern.search(log.read_text()), f"{line!r} is not in:\n{log.read_text()}"
            if not lines:
                until(lambda: name.encode() in cluster.cli("tasks").out, LIMIT_S)

        yield start


def test_second_user_waits_for_tasks_that_are_not_preemptible_as_documented(run):
    sweep, report = examples("Two users")
    run(*sweep)
    run(*report)


def test_limited_command_pauses_the_other_users_tasks_as_documented(run, tmp_path):
    (report,) = examples("Short work does not wait")
    run(*examples("Two users")[0])
    run(*report)
    until(lambda: "lends its CPUs" in (tmp_path / "sweep.log").read_text(), LIMIT_S)


def test_higher_priority_preempts_the_users_own_task_as_documented(run):
    (urgent,) = examples("Your own work")
    run(*examples("Two users")[0])
    run(*urgent)


def test_gang_books_its_start_and_only_a_limited_task_backfills_as_documented(run):
    train, wide, quick, unlimited = examples("Large jobs book their start")
    for example in (train, wide, quick, unlimited):
        run(*example)
