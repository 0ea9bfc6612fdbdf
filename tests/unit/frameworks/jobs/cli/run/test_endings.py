"""The exit code of an attached run, and what the run says about its tasks."""

import pytest

from frameworks.jobs.cli.run.tracker import Follow, GiveUp, Say, Tracker
from mesos_py.model.task_units import unit_labels

pytestmark = pytest.mark.long


def important(work):
    return [each.text for each in work.actions if isinstance(each, Say) and each.important]


@pytest.mark.parametrize(("wait_status", "code"), [(0, 0), (3 << 8, 3), (9, 137), (15, 143)])
def test_exit_code_is_that_of_the_process(world, run, wait_status, code):
    work = run("work")
    [process] = work.running()
    process.failed = bool(wait_status)
    process.host.end(process, wait_status)

    assert work.finish() == code
    # As in a shell, only a signal is worth a message.
    assert (bool(work.messages), work.tracker.unexplained_end) == (code > 128, "")


@pytest.mark.parametrize(("wait_status", "code"), [(15, 143), (0, 143), (7 << 8, 7)])
def test_cancelled_run_never_exits_with_0(world, run, wait_status, code):
    work = run("stop_s=inf")
    [process] = work.running()
    world.act(work.number, "cancel")
    world.until(lambda: process.signals)
    process.host.end(process, wait_status)

    assert work.finish() == code
    assert work.tracker.unexplained_end


def test_run_that_is_cancelled_in_the_queue_exits_with_4(world, run):
    work = run("--hold work")
    work.poll()
    assert +work.tracker.counts() == {"held": 1}
    world.act(work.number, "cancel")
    assert (work.finish(), work.actions) == (4, [])


def test_task_that_never_ran_exits_with_4_and_says_why_even_with_quiet(world, run):
    world.missing_uris.add("/data")
    work = run("--uri /data work")
    assert work.finish() == 4
    [text] = important(work)
    assert "failed to fetch" in text


def test_exit_code_is_that_of_the_lowest_numbered_failed_instance(world, run):
    work = run("-n 4 work")
    found = work.running()
    for index, code in ((3, 9), (0, 0), (2, 5), (1, 7)):
        assert "result" not in work.poll()
        found[index].exit(code)
        world.run_for(1)
    assert work.finish() == 7
    assert [text.partition(":")[0] for text in work.messages] == ["work.3", "work.2", "work.1"]


@pytest.mark.parametrize("codes", [(5, 6, 7), (5, 0)])
def test_exit_code_after_retries_is_that_of_the_last_attempt(run, codes):
    work = run("--retry 2 work")
    for attempt, code in enumerate(codes):
        [process] = work.running()
        assert process.env["MESOS_PY_ATTEMPT"] == str(attempt)
        process.exit(code)
    assert work.finish() == codes[-1]
    assert sum("trying again" in text for text in work.messages) == len(codes) - 1


def test_task_at_its_time_limit_is_reported_and_exits_with_124(run):
    work = run("--time-limit 9s work")
    assert work.finish() == 124
    [text] = work.messages
    assert text.startswith("work: killed at its --time-limit of 9s")


@pytest.mark.parametrize("option", ["", "--hold"])
def test_timeout_ends_a_running_or_waiting_run_with_124(world, run, option):
    assert run(f"--timeout 30s {option} work").finish() == 124
    assert world.alive() == []


def test_task_that_fails_its_health_check_is_retried(run):
    work = run("--retry 1 --health-cmd up --health-interval 1s --health-delay 0s work")
    [first] = work.running()
    first.sick = True
    work.world.until(lambda: not first.alive)
    work.running()[0].exit(0)
    assert work.finish() == 0


def test_preempted_task_runs_again_without_a_retry(world, run):
    work = run("-n 2 --cpus 4 --mem 64 --preemptible work")
    first = work.running()
    assert run("-n 2 --cpus 4 --mem 64 run_s=5").finish() == 0
    for process in work.running():
        assert (process in first, process.env["MESOS_PY_ATTEMPT"]) == (False, "0")
        process.exit(0)
    assert work.finish() == 0


def test_first_failure_of_a_gang_kills_the_rest_and_sets_the_exit_code(world, run):
    work = run("--together -n 3 work")
    found = work.running()
    found[1].exit(0)
    found[2].exit(9)

    assert (work.finish(), found[0].signals) == (9, ["TERM"])
    [text] = work.messages
    assert text.startswith("work.2: ")
    assert work.tracker.unexplained_end == ""


def test_each_launch_of_a_gang_has_one_message_and_its_own_label_and_port(run):
    work = run("--together -n 2 --retry 1 work")
    seen = []
    for attempt in range(2):
        found = work.running()
        [each] = {(unit_labels(p.info.labels).gang, p.env["MESOS_PY_LEADER_PORT"]) for p in found}
        assert {p.env["MESOS_PY_ATTEMPT"] for p in found} == {str(attempt)}
        seen += each
        found[1].exit(9)

    assert (work.finish(), len(set(seen))) == (9, 4)
    assert ["restarting it" in text for text in work.messages] == [True, False]


def test_until_leader_exits_succeeds_if_instance_zero_does(run):
    work = run("--until-leader-exits -n 2 work")
    work.running()[0].exit(0)
    assert (work.finish(), work.messages) == (0, [])


def test_member_of_a_plain_gang_fails_alone(world, run):
    work = run("--gang -n 2 work")
    first, second = work.running()
    second.exit(9)
    world.run_for(30)
    assert first.signals == []
    first.exit(0)
    assert work.finish() == 9


@pytest.mark.parametrize("gang", ["", "--gang", "--together"])
def test_run_waits_for_an_unreachable_agent_and_takes_its_task_back(world, run, gang):
    work = run(f"-n 2 --spread {gang} work")
    found = work.running()
    found[1].host.partition()
    world.run_for(60)
    work.poll()
    assert "`mesos-py gone " in important(work)[-1]
    assert +work.tracker.counts() == {"running": 1, "out of contact": 1}

    found[1].host.heal()
    assert work.running() == world.launches() == found
    assert "has returned" in work.messages[-1]


def test_task_runs_again_once_its_agent_is_gone_and_its_output_is_excused(world, run):
    work = run("work")
    [first] = work.running()
    first.host.reboot(down_s=3600)
    world.run_for(60)
    world.mark_gone(first.host)
    work.running()[0].exit(0)

    assert work.finish() == 0
    assert [e.task.task_id for e in work.actions if isinstance(e, GiveUp)] == [first.task_id]
    excused = [e.task.task_id for e in work.actions if isinstance(e, Follow) and e.is_excused]
    assert excused == [first.task_id]


def test_lost_task_that_must_not_run_again_exits_with_4(world, run):
    work = run("--no-rerun work")
    [process] = work.running()
    process.host.reboot(down_s=3600)
    world.mark_gone(process.host)
    assert (work.finish(), len(world.launches())) == (4, 1)
    assert important(work)


def test_cancelled_run_does_not_wait_for_an_unreachable_agent(world, run):
    work = run("work")
    [process] = work.running()
    process.host.partition()
    world.run_for(60)
    world.act(work.number, "cancel")
    assert work.finish() == 4
    assert [e.task.task_id for e in work.actions if isinstance(e, GiveUp)] == [process.task_id]


def test_gang_whose_leader_succeeds_does_not_wait_for_an_unreachable_worker(world, run):
    work = run("-n 2 --per-agent 1 --until-leader-exits work")
    leader, worker = work.running()
    worker.host.partition()
    world.run_for(60)
    leader.exit(0)
    assert work.finish() == 0


def test_tasks_without_a_limit_cause_one_warning_about_their_agents_maintenance(world, run):
    world.schedule_maintenance(*world.hosts.values(), in_s=600)
    work, limited = run("-n 2 --host h0 work"), run("--time-limit 9m work")
    work.running()
    limited.running()
    [text] = work.messages
    assert ("due for maintenance in " in text, limited.messages) == (True, [])


@pytest.mark.parametrize("gang", ["--gang", "--together"])
def test_gang_waits_if_its_time_limit_reaches_into_maintenance(world, run, gang):
    world.schedule_maintenance(*world.hosts.values(), in_s=20, duration_s=20)
    work = run(f"{gang} -n 2 --time-limit 1h work")
    world.run_for(30)
    assert (world.launches(), work.read(explain="")["misfit"]) == ([], "")
    assert len(work.running()) == 2


@pytest.mark.parametrize(
    ("options", "is_too_large"),
    [
        ("--gang -n 8", False),
        ("--gang -n 9", True),
        ("--together -n 9", True),
        ("--per-agent 1 -n 3", True),
        ("--gang -n 5 --host h0", True),
        ("--gang -n 5 --same hostname", True),
        ("--together -n 2 --same row", True),
        ("--gang -n 2 --ports 101", True),
        ("-n 9 --cpus 9", False),
    ],
)
def test_gang_is_too_large_only_if_it_would_not_fit_an_idle_cluster(
    world, run, options, is_too_large
):
    run("--no-pause --mem 64 other").running()
    work = run(f"--mem 64 {options} work")
    world.run_for(3)
    assert (bool(work.read(explain="")["misfit"]), len(world.launches())) == (is_too_large, 1)


def test_preferred_attribute_that_no_agent_has_causes_a_warning(run):
    run("other").running()
    work = run("--gang -n 2 --prefer-same rakc work")
    assert len(work.running()) == 2
    assert any(text.startswith("--prefer-same: ") for text in work.submitted.warnings)


def loan_messages(*changes):
    """Return what the client says about a running task, given the loan fields of each reply."""
    tracker = Tracker("work", 1, is_together=False)
    reply = {"next": 0, "framework_id": "F", "forgotten": 0, "ended": [], "task_prefix": "w."}
    row = {"task": "1", "index": 0, "agent_id": "A", "host": "a", "ran": True}
    row["run_state"] = "running"
    replies = [reply | {"live": [row | change]} for change in changes]
    actions = [action for each in replies for action in tracker.apply(each, 0)]
    return [each.text for each in actions if isinstance(each, Say)]


def test_each_loan_of_cpus_and_its_end_are_reported_once():
    lending, back = {"loan": "lends its CPUs for bob"}, {"lent_s": 75}

    assert loan_messages({}, lending, lending, back, back) == [
        "work: lends its CPUs for bob (on a)",
        "work: has its CPUs back; lent them for 1 min 15 s in total (on a)",
    ]


def test_loan_that_begins_and_ends_between_two_replies_is_reported_once():
    first, second = {"lent_s": 0.5}, {"lent_s": 2}

    # A restarted master knows no total until it has reconciled the task.
    assert loan_messages(first, first, {}, first, second) == [
        "work: lends its CPUs for short work (on a)",
        "work: has its CPUs back; lent them for 0.5 s in total (on a)",
        "work: lends its CPUs for short work (on a)",
        "work: has its CPUs back; lent them for 2.0 s in total (on a)",
    ]


@pytest.mark.parametrize("options", ["", "--together -n 2"])
def test_task_that_someone_kills_is_not_retried(world, run, options):
    work = run(f"--retry 5 {options} work")
    found = work.running()
    [framework] = world.core.cluster.frameworks.values()
    world.core.kill_task(framework.tasks[found[0].task_id], None, world.now())
    world._deliver()
    assert (work.finish(), world.launches()) == (143, found)


def test_launch_wait_is_explained_until_the_tasks_run(world, run):
    for host in world.hosts.values():
        host.pull_s = 20
    work = run("-n 2 --image app work")
    world.run_for(10)
    [wait] = work.read(explain="")["waits"]
    assert ("pulling" in wait["reason"], work.tracker.has_waiting) == (True, True)
    work.running()
    assert (work.read(explain="")["waits"], work.tracker.has_waiting) == ([], False)


def test_attached_run_takes_the_options_of_the_queue(world, run):
    first = run("run_s=5")
    options = "--max-failures 1 --preemption-signal INT -n 3 --cpus 4 --mem 64"
    second = run(f"--after {first.number} {options} 'run_s=1 code=3'")
    assert second.finish() == 3
    earlier, *later = world.launches()
    assert [each.launched_s > earlier.ended_s for each in later] == [True, True]


def test_outputs_come_from_a_lost_task_that_succeeds_and_not_from_its_replacement():
    tracker = Tracker("train", 1, is_together=False)
    row = {"index": 0, "agent_id": "a", "host": "h", "ran": True, "outputs_warning": ""}
    row |= {"delay_s": None, "message": "", "kind": "stopped", "state": "KILLED"}
    lost = row | {"task": "a", "kind": "lost", "state": "LOST", "delay_s": 0}
    ended = [lost, row | {"task": "b"}, row | {"task": "a", "kind": "exit", "state": "FINISHED"}]
    reply = {"next": 3, "framework_id": "f", "forgotten": 0, "task_prefix": "", "ended": ended}
    tracker.apply(reply, 0.0)
    assert tracker.last[0].task_id == "a"
