"""Repeated failures to write job output: how they are reported and when the job gives up."""

from __future__ import annotations

from frameworks.mapreduce.core.views import Trouble
from frameworks.mapreduce.model.work import Failure
from tests.kit.mapreduce.core import Shell, job_id, options, spec, splits

WHAT = "committing the job"


def trouble(since_s: float = 1000.0, what: str = WHAT, tries: int = 3) -> Trouble:
    return Trouble(what=what, why="OSError: away", tries=tries, since_s=since_s)


def finishing() -> Shell:
    shell = Shell(options())
    shell.agent("a")
    shell.submit(spec(reduces=0), splits(1))
    shell.offer()
    shell.finish(*shell.running())
    shell.commit()
    assert shell.core.view(job_id()).state == "finishing"
    return shell


def test_job_view_shows_the_oldest_output_error_until_it_clears():
    shell = finishing()
    shell.core.set_trouble(job_id(), "other", trouble(1001.0, "other"))
    shell.core.set_trouble(job_id(), WHAT, trouble())
    shell.core.set_trouble(job_id(), WHAT, trouble(tries=4))
    assert shell.core.view(job_id()).trouble == trouble(tries=4)
    shell.core.set_trouble(job_id(), WHAT, None)
    assert shell.core.view(job_id()).trouble == trouble(1001.0, "other")
    shell.core.finished(job_id(), shell.now_s)
    # Late reports for a finished or unknown job are ignored.
    shell.core.set_trouble(job_id(), WHAT, trouble())
    shell.core.set_trouble("job_9_0009", WHAT, trouble())
    view = shell.core.view(job_id())
    assert (view.state, view.trouble) == ("succeeded", None)


def test_output_commit_failure_fails_the_job_and_survives_restart():
    shell = finishing()
    shell.sleep(600)
    shell.core.output_failed(job_id(), trouble(shell.now_s - 600), shell.now_s)
    shell.core.output_failed(job_id(), trouble(), shell.now_s)
    shell.drain()
    views = [shell.core.view(job_id())]
    shell.restart()
    for view in (*views, shell.core.view(job_id())):
        assert (view.state, view.trouble) == ("failed", None)
        assert view.why == (
            "output /out/1: committing the job failed: OSError: away "
            "(3 tries in 600 s; mesos.output.patience)"
        )
        assert view.failure == Failure(blame="job", message=view.why)


def test_failure_to_move_an_output_file_fails_the_job_and_is_not_an_agent_failure():
    shell = Shell(options())
    shell.agent("a")
    shell.submit(spec(reduces=0), splits(1))
    shell.offer()
    shell.finish(*shell.running())
    shell.core.output_failed(job_id(), trouble(what="moving"), shell.now_s)
    shell.drain()
    view = shell.core.view(job_id())
    assert (view.state, view.maps.attempts_failed) == ("stopping", 0)
    assert view.failure is not None
    assert "moving failed: OSError: away" in view.failure.message
    assert [one.failures for one in shell.core.agents()] == [0]
    shell.tick(shell.options.stop_s)
    assert [order.outcome for order in shell.finishes] == ["failed"]
    # The job finishes even though cleanup fails too.
    shell.core.output_failed(job_id(), trouble(what="removing"), shell.now_s)
    view = shell.core.view(job_id())
    assert view.state == "failed"
    assert "moving failed" in view.why
