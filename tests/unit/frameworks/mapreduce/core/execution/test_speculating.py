"""Speculative attempts for stragglers."""

from typing import Any

from frameworks.mapreduce.model.messages import AttemptReport, Progress
from tests.kit.mapreduce.core import Shell, job_id, options, spec, splits


def attempt(kind: str, task: int, number: int = 0) -> str:
    return f"attempt_1_0001_{kind}_{task:06}_{number}"


def straggling(maps: int = 4, reduces: int = 1, **conf: str) -> Shell:
    """Return a shell where all maps but the first finish in 10 s; the first is at 10% after 12s."""
    shell = Shell(options())
    for n in range(4):
        shell.agent(f"a{n}", cpus=1.1)
    shell.submit(spec(1, reduces, **conf), splits(maps))
    shell.offer()
    shell.started(*shell.running())
    shell.sleep(10)
    shell.finish(*[attempt("m", n) for n in range(1, maps)])
    shell.sleep(2)
    report_progress(shell, attempt("m", 0), 0.1)
    shell.tick()
    return shell


def report_progress(shell: Shell, name: str, progress: float, counted: int = 1) -> None:
    counters = {"g": {"maps": counted}}
    message = Progress(attempts={name: AttemptReport(progress, "map", "line 7", counters)})
    shell.core.on_message(shell.agent_of[name], message, shell.now_s)
    shell.drain()


def test_straggler_is_speculated_on_another_agent_and_the_first_to_finish_wins():
    shell = straggling()
    assert shell.asks
    shell.offer_all()
    first, twin = attempt("m", 0), attempt("m", 0, 1)
    assert twin in shell.running()
    assert shell.agent_of[twin] != shell.agent_of[first]
    # There is only one speculative attempt, however long it takes.
    shell.tick(50)
    shell.offer_all()
    assert len(shell.running()) == 2
    shell.finish(twin)
    assert shell.killed == [first]
    # The original succeeds before the kill reaches it, which changes nothing.
    shell.finish(first)
    [task] = [task for task in shell.core.tasks(job_id(), "map") if task.number == 0]
    assert [(one.state, one.twin, one.why) for one in task.attempts] == [
        ("killed", False, f"{twin} finished first"),
        ("done", True, ""),
    ]
    shell.run()
    view = shell.core.view(job_id())
    assert (view.state, view.maps.twins, view.maps.attempts_failed) == ("succeeded", 1, 0)
    assert view.counters["g"]["maps"] == 4


def all_read(counted: int = 1, **conf: Any) -> tuple[Shell, str]:
    """Run maps of 10 s; the first reads all its input in one second and then stops reporting."""
    shell = Shell(options())
    for n in range(4):
        shell.agent(f"a{n}", cpus=1.1)
    shell.submit(spec(1, **conf), splits(4))
    shell.offer()
    shell.started(*shell.running())
    shell.sleep(1)
    report_progress(shell, attempt("m", 0), 0.9)
    shell.sleep(9)
    shell.finish(*[attempt("m", n) for n in range(1, 4)])
    return shell, attempt("m", 0)


def twin_after_s(shell: Shell, name: str, counts: bool = False) -> int | None:
    """Return the seconds from the first attempt's launch to the second's, or None after a minute.

    Every second the first attempt repeats its report or, with `counts`, raises its counter.
    """
    for second in range(11, 70):
        shell.sleep(1)
        report_progress(shell, name, 0.9, second if counts else 1)
        shell.tick()
        shell.offer_all()
        if name.removesuffix("0") + "1" in shell.launched:
            return second
    return None


def test_attempt_hung_after_reading_input_is_speculated_at_twice_the_usual_time():
    assert twin_after_s(*all_read()) == 20


def test_attempt_with_advancing_counters_is_not_speculated_as_stuck():
    assert twin_after_s(*all_read(), counts=True) is None


def test_hung_attempt_is_not_speculated_when_speculation_is_disabled():
    assert twin_after_s(*all_read(mapreduce__map__speculative="false")) is None


def test_time_disconnected_does_not_count_towards_an_attempt_being_stuck():
    shell, name = all_read()
    shell.core.link(False, shell.now_s)
    shell.tick(30)
    shell.core.link(True, shell.now_s)
    shell.tick(1)
    shell.offer_all()
    assert shell.running() == [name]
    # After reconnecting, the usual task time of 10 s passes without progress: 1 s above, 9 s here.
    assert twin_after_s(shell, name) == 10 + 9


def test_speculation_is_capped_at_a_tenth_of_running_tasks():
    shell = Shell(options())
    for n in range(60):
        shell.agent(f"a{n}", cpus=1.1)
    shell.submit(spec(), splits(50))
    shell.offer()
    shell.started(*shell.running())
    shell.sleep(10)
    shell.finish(*[attempt("m", n) for n in range(20)])
    shell.tick(30)
    shell.offer_all()
    twins = [name for name in shell.running() if name.endswith("_1")]
    # A tenth of 30.
    assert len(twins) == 3


def test_reduces_waiting_for_maps_are_not_speculated():
    """Lose map outputs after some reduces finish, so that the rest stall until the maps rerun."""
    shell = Shell(options())
    for n in range(4):
        shell.agent(f"a{n}", cpus=2.1)
    shell.submit(spec(1, 4), splits(4))
    shell.offer()
    shell.started(*shell.running())
    shell.finish(*[attempt("m", n) for n in range(4)])
    shell.offer_all()
    reduces = shell.running()
    assert len(reduces) == 4
    shell.started(*reduces)
    shell.sleep(5)
    gone = shell.agent_of[reduces[0]]
    shell.finish(*[name for name in reduces if shell.agent_of[name] == gone])
    shell.commit()
    shell.lose_agent(gone)
    shell.offer_all()
    again = [name for name in shell.running() if "_m_" in name]
    assert len(again) == 1
    shell.tick(30)
    shell.offer_all()
    twins = [name for name in shell.launched if "_r_" in name and name.endswith("_1")]
    assert twins == []
    # Once the map outputs are back, a stalled reduce really is a straggler.
    shell.started(*again)
    shell.finish(*again)
    shell.tick(30)
    shell.offer_all()
    assert [name for name in shell.launched if "_r_" in name and name.endswith("_1")]


def test_straggler_that_finishes_before_the_offer_is_not_speculated():
    shell = straggling()
    shell.finish(attempt("m", 0))
    shell.offer_all()
    assert attempt("m", 0, 1) not in shell.launched
    maps = shell.core.view(job_id()).maps
    assert (maps.done, maps.running, maps.waiting) == (4, 0, 0)


def test_no_output_part_is_committed_twice():
    shell = straggling(reduces=0)
    shell.commit()
    shell.offer_all()
    shell.finish(attempt("m", 0), attempt("m", 0, 1))
    assert [order.attempt for order in shell.commits] == [attempt("m", 0)]


def test_losing_attempt_that_fails_while_being_killed_counts_as_killed():
    shell = straggling()
    shell.offer_all()
    shell.finish(attempt("m", 0, 1))
    shell.fail(attempt("m", 0), message="Broken pipe")
    [task] = [task for task in shell.core.tasks(job_id(), "map") if task.number == 0]
    assert (task.failures, task.attempts[0].state) == (0, "killed")
    assert shell.core.view(job_id()).excluded == ()


def test_failed_speculative_attempt_leaves_the_original_running():
    shell = straggling(mapreduce__map__maxattempts="2")
    shell.offer_all()
    shell.fail(attempt("m", 0, 1))
    assert shell.core.view(job_id()).maps.running == 1
    shell.finish(attempt("m", 0))
    shell.run()
    assert shell.core.view(job_id()).state == "succeeded"


def test_straggler_is_not_speculated_when_speculation_is_disabled():
    shell = straggling(mapreduce__map__speculative="false")
    shell.offer_all()
    assert shell.running() == [attempt("m", 0)]
    assert not shell.asks


def test_pending_tasks_take_precedence_over_speculative_attempts():
    shell = straggling(maps=4)
    shell.submit(spec(2, 0), splits(4))
    shell.offer_all()
    # Three slots are free: the other job's maps come first.
    assert [name for name in shell.running() if "_1_0001_" in name] == [attempt("m", 0)]
    assert len(shell.running()) == 4


def test_job_views_report_progress_eta_and_status_of_running_tasks():
    shell = straggling()
    view = shell.core.view(job_id())
    assert view.maps.progress == 0.775
    assert view.maps.eta_s == 9.0
    assert view.counters["g"] == {"maps": 4}
    [task] = shell.core.tasks(job_id(), state="running")
    [one] = task.attempts
    assert (one.progress, one.phase, one.status, one.state) == (0.1, "map", "line 7", "running")
    assert task.where == "/in/a:0+10"
    waiting = shell.core.tasks(job_id(), state="waiting")
    assert [(task.kind, task.where, task.attempts) for task in waiting] == [("reduce", "", ())]


def test_task_list_can_be_paged_and_filtered_by_kind():
    shell = Shell(options())
    shell.submit(spec(reduces=2), splits(3))
    core = shell.core
    ids = [task.task_id[-8:] for task in core.tasks(job_id(), since=2, limit=2)]
    assert ids == ["m_000002", "r_000000"]
    assert [task.number for task in core.tasks(job_id(), "reduce")] == [0, 1]


def test_failed_job_view_names_the_failed_attempt_and_host():
    shell = Shell(options())
    shell.agent("a0")
    shell.submit(spec(), splits(1))
    shell.offer()
    shell.fail(attempt("m", 0), blame="job", message="SyntaxError")
    view = shell.core.view(job_id())
    assert (view.failed_attempt, view.failed_host) == (attempt("m", 0), "a0.example")
    assert view.why == "SyntaxError"
