"""A missing program: reported at once if no agent has it, and tolerated if one does."""

from __future__ import annotations

from frameworks.mapreduce.core.execution.results import MAX_AGENTS_MISSING
from frameworks.mapreduce.core.state.effects import Failed
from frameworks.mapreduce.model.work import Failure
from tests.kit.mapreduce.core import Shell, job_id, options, spec, splits

MISSING = Failure(blame="place", message="mapper: nothere: there is none", missing="nothere")


def shell_with(agents: int, maps: int) -> Shell:
    shell = Shell(options())
    for number in range(agents):
        shell.agent(f"a{number}", cpus=1.1)
    shell.submit(spec(), splits(maps))
    shell.offer()
    return shell


def lacks(shell: Shell, attempt: str) -> None:
    shell.end(attempt, Failed(MISSING))


def test_missing_program_on_the_only_agent_fails_the_job_at_once():
    shell = shell_with(1, 3)
    [name] = shell.running()
    lacks(shell, name)
    view = shell.core.view(job_id())
    assert view.state in ("stopping", "finishing")
    assert view.failure is not None
    assert view.failure.message == "mapper: nothere: there is none (on a0.example)"
    assert view.failed_attempt == name
    assert len(shell.launched) == 1


def test_missing_program_fails_the_job_only_after_all_attempts_report():
    shell = shell_with(2, 2)
    first, second = shell.running()
    lacks(shell, first)
    assert shell.core.view(job_id()).state == "running"
    lacks(shell, second)
    view = shell.core.view(job_id())
    assert view.failure is not None
    assert view.failure.message.endswith("(on a0.example, a1.example)")


def test_job_succeeds_if_one_agent_has_the_program():
    shell = shell_with(MAX_AGENTS_MISSING + 1, MAX_AGENTS_MISSING + 1)
    *others, last = shell.running()
    for name in others:
        lacks(shell, name)
    assert shell.core.view(job_id()).state == "running"
    shell.finish(last)
    shell.run()
    view = shell.core.view(job_id())
    assert view.state == "succeeded"
    assert view.maps.attempts_failed == MAX_AGENTS_MISSING


def test_count_of_agents_lacking_the_program_survives_restarts_and_fails_the_job():
    shell = shell_with(MAX_AGENTS_MISSING + 3, 1)
    for number in range(MAX_AGENTS_MISSING):
        [name] = shell.running()
        shell.restart()
        lacks(shell, name)
        assert (shell.core.view(job_id()).state == "running") == (number < MAX_AGENTS_MISSING - 1)
        shell.offer_all()
    assert len(shell.launched) == MAX_AGENTS_MISSING


def test_one_agent_lacking_the_program_does_not_fail_the_job_after_a_tracker_restart():
    shell = shell_with(1, 1)
    [name] = shell.running()
    shell.sleep(1)
    shell.restart()
    lacks(shell, name)
    assert shell.core.view(job_id()).state == "running"
    shell.agent("a1")
    shell.offer_all()
    shell.finish(*shell.running())
    assert shell.core.view(job_id()).maps.done == 1
