"""The out-of-memory advice at the end of a failed application."""

from frameworks.spark import submit


def test_failed_application_ends_with_a_memory_kill_that_is_reported_late(capsys, monkeypatch):
    monkeypatch.setattr(submit, "_REPORT_S", 3600)
    warnings, arriving = submit._Warnings(), ["another warning", "out of memory on worker-1"]

    warnings.await_cause(1, lambda: warnings.show(arriving.pop(0)))
    capsys.readouterr()
    warnings.conclude(1)

    assert capsys.readouterr().err == "mesos-py: out of memory on worker-1\n"


def test_successful_application_does_not_wait_for_a_memory_kill():
    polls = []

    submit._Warnings().await_cause(0, lambda: polls.append(None))

    assert not polls
