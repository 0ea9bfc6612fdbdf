"""How the options of `mesos-py run` choose the signal, the grace period and the notice."""

import pytest

from mesos_py.cli.running.shared import offer_of
from mesos_py.errors import InvalidValue
from mesos_py.model.stopping import grace_warning
from mesos_py.v1.types_pb2 import GraceLimits
from tests.kit.sdk.runs import Run, node


def seconds(*durations):
    return [each.nanoseconds / 1e9 for each in durations]


def test_default_is_an_ordered_stop_with_the_signal_of_the_image_and_ten_seconds():
    run = Run("")
    run.offer()

    policy = run.tasks[0].kill_policy
    assert policy.HasField("stop")
    assert policy.stop.ListFields() == []
    assert seconds(policy.grace_period) == [10]


def test_grace_period_follows_the_time_limit_and_the_master_plans_with_both():
    run = Run("--kill-signal int --kill-grace 2m --time-limit 1h --time-limit-notice usr2@5m")

    assert [need.max_task_s for need in run.job.needs()] == [3720]
    run.offer()
    [task] = run.tasks
    stop = task.kill_policy.stop
    assert (stop.signal, stop.notice_signal) == ("SIGINT", "SIGUSR2")
    assert seconds(stop.notice_after, stop.after, task.max_completion_time) == [3300, 3600, 3720]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [("1m", [60]), ("45s", [55]), ("45s --kill-grace 15s", [60]), ("1m --kill-grace 5s", [])],
)
def test_offer_for_short_tasks_shortens_only_the_default_grace_period(arguments, expected):
    run, agent = Run(f"--time-limit {arguments}"), node("a")
    offer = offer_of(agent, agent.free)
    offer.max_task_duration.nanoseconds = 60 * 10**9

    tasks = run.job.on_offers([offer])[0].tasks

    assert seconds(*(each.max_completion_time for each in tasks)) == expected


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--kill-signal SIGINTT", "--kill-signal: 'SIGINTT'.*did you mean 'SIGINT'"),
        ("--kill-signal 0", "--kill-signal: '0'"),
        ("--kill-signal STOP", "only suspends"),
        ("--time-limit-notice 5m", "requires --time-limit"),
        ("--time-limit 5m --time-limit-notice 5m", r"less than --time-limit \(5m\)"),
        ("--time-limit 1h --time-limit-notice KILL@5m", "cannot be handled"),
        ("--time-limit 1h --time-limit-notice USR1", "--time-limit-notice: 'USR1'"),
    ],
)
def test_invalid_stop_option_is_refused_by_name(arguments, message):
    with pytest.raises(InvalidValue, match=message):
        Run(arguments)


@pytest.mark.parametrize(
    ("grace_s", "flags"),
    [(30, []), (31, ["--revocation-kill"]), (7200, ["--max-kill", "--revocation-kill"])],
)
def test_warning_names_each_limit_of_the_master_that_shortens_a_grace_period(grace_s, flags):
    text = grace_warning("grace", grace_s, GraceLimits(max_seconds=3600, revocation_seconds=30))

    assert [each for each in ("--max-kill", "--revocation-kill") if each in text] == flags
