"""The records, resumption and refusals of the release check, on stand-in parts."""

import re
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from click.testing import CliRunner

from tests.kit.targets import ROOT
from tests.kit.waiting import gone, until
from tools.release_check import __main__ as command
from tools.release_check import runner
from tools.release_check.parts import Part, parts_of
from tools.release_check.records import Outcome, Records

COMMIT = "git -c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -qm a --allow-empty"


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Return a function that runs parts in a new repository, and returns the status and output."""
    monkeypatch.chdir(tmp_path)
    for name in runner.SELECTORS:
        monkeypatch.delenv(name, raising=False)
    script = f"git init -q && echo .cache >.gitignore && mkdir .cache && git add . && {COMMIT}"
    subprocess.run(script, shell=True, check=True)

    def run(parts, *arguments):
        monkeypatch.setattr(command, "parts_of", lambda _: parts)
        result = CliRunner().invoke(command.main, arguments, catch_exceptions=False)
        return result.exit_code, re.sub(r" +(\d+\.\d *)?", " ", result.output)

    return run


def part(name, script="true", after=None):
    return Part(name, f"printf {name} >>.cache/ran; {script}", after)


def ran():
    return Path(".cache/ran").read_text()


def records():
    return Records(Path(".cache/release-check", runner.git("rev-parse", "HEAD")[:12]))


def test_second_run_repeats_only_the_failed_part_and_still_shows_its_failure(check):
    parts = [part("a", "test -e .cache/fixed"), part("b"), part("c", after="a")]
    status, text = check(parts)
    assert (status, ran()) == (1, "ab")
    assert all(row in text for row in ("a FAILED a.1.log", "b passed", "c not run", "1 of 3"))
    Path(".cache/fixed").touch()
    status, text = check(parts)
    assert (status, ran()) == (0, "abac")
    assert "a passed a.1.log" in text


def test_new_commit_runs_every_part_again(check):
    check([part("a")])
    subprocess.run(COMMIT, shell=True, check=True)
    assert check([part("a")], "--status")[0] == 1
    assert (check([part("a")])[0], ran()) == (0, "aa")


def test_interrupted_check_resumes_with_the_unfinished_part(check, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    parts = [part("a"), part("b"), part("c")]
    check(parts, "a")
    with monkeypatch.context() as patch:
        patch.setattr(runner, "_execute", interrupt)
        status, text = check(parts)
    assert (status, "b unfinished" in text, "c not run" in text) == (130, True, True)
    assert (check(parts)[0], ran()) == (0, "abc")


def test_part_over_its_limit_times_out(check, monkeypatch):
    monkeypatch.setattr(runner, "CLEANUP_S", 0)
    runner.run_part(part("a", "sleep 600"), runner.git("rev-parse", "HEAD"), records(), 0)
    assert records().read("a").outcome is Outcome.TIMED_OUT


def test_stopping_a_part_kills_a_child_that_has_its_own_session(monkeypatch):
    monkeypatch.setattr(runner, "CLEANUP_S", 0)
    argv = ["sh", "-c", "setsid sh -c 'echo $$; exec sleep 600' & wait"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, start_new_session=True) as process:
        child = int(process.stdout.readline())
        runner._stop(psutil.Process(process.pid))
    until(lambda: gone(child))


def test_part_ends_when_the_check_is_killed(tmp_path):
    script = (
        "import pathlib, sys; from tools.release_check import runner; "
        "runner._execute('echo $$; exec sleep 600', pathlib.Path(sys.argv[1]), sys.stderr, 600)"
    )
    log = tmp_path / "log"
    with subprocess.Popen([sys.executable, "-c", script, log], cwd=ROOT) as process:
        until(lambda: log.exists() and log.read_text())
        pid = int(log.read_text())
        leader = psutil.Process(pid).parent()
        until(lambda: leader.status() == psutil.STATUS_SLEEPING)
        process.kill()
    until(lambda: gone(pid))


def test_background_process_of_a_passed_part_is_killed(check):
    assert check([part("a", "sleep 600 & echo $! >.cache/pid")])[0] == 0
    until(lambda: gone(int(Path(".cache/pid").read_text())))


def test_results_that_are_deleted_during_a_run_give_an_error(check):
    status, text = check([part("a", "rm -r .cache/release-check")])
    assert (status, "cannot run or record a part" in text) == (2, True)


def test_part_that_another_process_runs_is_skipped_and_not_counted(check):
    with records().lock("a"):
        assert (check([part("a"), part("b")])[0], ran()) == (1, "b")


@pytest.mark.parametrize("content", ["", "[]", '{"outcome": "passed"}'])
def test_part_with_a_damaged_record_runs_again(check, content):
    (records().directory / "a.json").write_text(content)
    assert (check([part("a")])[0], ran()) == (0, "a")


@pytest.mark.parametrize(("change", "named"), [("touch new", "?? new"), (COMMIT, "HEAD moved")])
def test_result_is_discarded_if_the_checkout_changes(check, change, named):
    stored = records()
    status, text = check([part("a", change)])
    assert (status, named in text, stored.read("a").outcome) == (2, True, Outcome.UNFINISHED)


def test_unknown_part_and_a_selection_of_tests_are_refused(check, monkeypatch):
    assert check([part("a")], "a", "x") == (2, "Error: no part matches 'x'; the parts are: a\n")
    monkeypatch.setenv("PYTEST_ARGS", "-k one")
    status, text = check([part("a")])
    assert (status, "PYTEST_ARGS=-k one" in text) == (2, True)


def test_every_test_target_is_in_ci_or_in_the_release_check():
    pattern = r"^(test[\w-]*|[\w-]*mutants|chaos|fresh-seeds):"
    targets = set(re.findall(pattern, (ROOT / "Makefile").read_text(), re.MULTILINE))
    # Other targets run the tests of test-fast and test-frozen, and both halves of test-current.
    covered = {"test", "test-system", "test-fast", "test-frozen", "test-current"}
    assert {each.command.split()[1] for each in parts_of("0" * 40)} == targets - covered
