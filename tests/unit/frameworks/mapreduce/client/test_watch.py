"""Watching a job until it ends, including interrupts and tracker outages."""

import os
import signal

from frameworks.mapreduce.client.watch import Display, Interrupts, interrupts, watch
from frameworks.mapreduce.core.views import JobView, PhaseView
from mesos_py.errors import Unavailable

JOB = "job_20261128141500_0001"


def view(state, failed=0):
    return JobView(
        job_id=JOB,
        name="n",
        user="u",
        priority="normal",
        output="o",
        state=state,
        submitted_s=0,
        started_s=0,
        ended_s=0,
        maps=PhaseView(total=1, attempts_failed=failed),
        reduces=PhaseView(total=0),
    )


class Job:
    """A job that returns `views` in order, repeats the last one and raises any error among them."""

    job_id = JOB

    def __init__(self, *views, until_killed=False):
        self.views = list(views)
        self.until_killed = until_killed
        self.killed = []
        self.tasks_asked = 0

    def status(self):
        if self.killed and self.until_killed:
            return view("killed")
        found = self.views.pop(0) if len(self.views) > 1 else self.views[0]
        if isinstance(found, Exception):
            raise found
        return found

    def tasks(self):
        self.tasks_asked += 1
        return ("tasks",)

    def kill(self, why):
        self.killed.append(why)


class RecordingDisplay(Display):
    def __init__(self):
        self.calls = []

    def begin(self, job_id):
        self.calls.append(("begin", job_id))

    def update(self, view, tasks):
        self.calls.append(("update", view.state, tasks))

    def note(self, text):
        self.calls.append(("note", text))

    def end(self, view, tasks):
        self.calls.append(("end", view.state, tasks))

    def notes(self):
        return [call[1] for call in self.calls if call[0] == "note"]


def test_job_watch_returns_the_final_status_when_the_job_ends():
    display = RecordingDisplay()
    found = watch(Job(view("running"), view("succeeded")), display, Interrupts())
    assert found is not None
    assert found.state == "succeeded"
    assert [call[0] for call in display.calls] == ["begin", "update", "update", "end"]
    assert display.calls[-1] == ("end", "succeeded", ("tasks",))


def test_job_watch_fetches_tasks_only_after_new_failures_and_at_the_end():
    job = Job(view("running"), view("running", 1), view("running", 1), view("succeeded", 1))
    display = RecordingDisplay()
    watch(job, display, Interrupts())
    assert [call[2] for call in display.calls if call[0] == "update"] == [(), ("tasks",), (), ()]
    assert job.tasks_asked == 2


def test_unavailable_tracker_is_retried_until_it_responds():
    away = Unavailable("no answer")
    display = RecordingDisplay()
    found = watch(Job(away, away, view("succeeded")), display, Interrupts())
    assert found is not None
    assert found.state == "succeeded"
    assert display.notes() == [
        "the tracker is unavailable, retrying: no answer",
        "the tracker is available again",
    ]


def test_first_signal_kills_the_job_once_and_prints_a_note():
    asked, display = Interrupts(), RecordingDisplay()
    asked.handle(signal.SIGINT, None)
    job = Job(view("running"), until_killed=True)
    found = watch(job, display, asked)
    assert found is not None
    assert found.state == "killed"
    assert job.killed == ["interrupted by the user (SIGINT)"]
    assert f"SIGINT: killing {JOB}; repeat to exit without waiting" in display.notes()


def test_second_signal_ends_the_job_watch_without_waiting_for_the_job():
    asked, display = Interrupts(), RecordingDisplay()
    asked.handle(signal.SIGINT, None)
    asked.handle(signal.SIGINT, None)
    job = Job(view("stopping"))
    assert watch(job, display, asked) is None
    assert job.killed


class Closed(RecordingDisplay):
    """A display on a closed terminal."""

    def note(self, *what):
        raise OSError(5, "Input/output error")

    begin = update = end = note


def test_sighup_kills_the_job_even_if_the_terminal_is_closed():
    asked = Interrupts()
    asked.handle(signal.SIGHUP, None)
    job = Job(view("running"), until_killed=True)
    found = watch(job, Closed(), asked)
    assert found is not None
    assert found.state == "killed"
    assert job.killed == ["interrupted by the user (SIGHUP)"]


def test_interrupt_context_records_signals_and_restores_the_handler():
    before = signal.getsignal(signal.SIGTERM)
    with interrupts() as asked:
        os.kill(os.getpid(), signal.SIGTERM)
        asked.wait(5)
    assert asked.numbers == [signal.SIGTERM]
    assert signal.getsignal(signal.SIGTERM) is before


def test_job_watch_leaves_an_ignored_signal_ignored():
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with interrupts():
            assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    finally:
        signal.signal(signal.SIGHUP, before)
