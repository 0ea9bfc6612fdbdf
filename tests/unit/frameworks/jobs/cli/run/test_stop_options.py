"""How the options of `mesos-py run` choose the signal, the grace period and the notice."""

import re

import pytest

from mesos_py.model.stopping import grace_warning
from mesos_py.v1.types_pb2 import GraceLimits


def seconds(*durations):
    return [each.nanoseconds / 1e9 for each in durations]


def test_default_is_an_ordered_stop_with_the_signal_of_the_image_and_ten_seconds(task):
    policy = task("true").kill_policy
    assert policy.HasField("stop")
    assert policy.stop.ListFields() == []
    assert seconds(policy.grace_period) == [10]


def test_grace_period_follows_the_time_limit_and_the_master_plans_with_both(world, run):
    limit = "--time-limit 1h --time-limit-notice usr2@5m"
    work = run(f"--cpus 9 --kill-signal int --kill-grace 2m {limit} true")
    world.run_for(3)
    [framework] = world.core.cluster.frameworks.values()
    assert [need.max_task_s for need in framework.needs.rows] == [3720]
    world.add_host(9)
    made = work.running()[0].info

    stop = made.kill_policy.stop
    assert (stop.signal, stop.notice_signal) == ("SIGINT", "SIGUSR2")
    assert seconds(stop.notice_after, stop.after, made.max_completion_time) == [3300, 3600, 3720]


def test_timeout_does_not_limit_the_task_or_keep_it_away_from_maintenance(world, task):
    world.schedule_maintenance(*world.hosts.values(), in_s=600)
    assert not task("--timeout 1h true").HasField("max_completion_time")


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
def test_invalid_stop_option_is_refused_by_name(refusal, arguments, message):
    assert re.search(message, refusal(f"{arguments} true"))


@pytest.mark.parametrize(
    ("grace_s", "flags"),
    [(30, []), (31, ["--revocation-kill"]), (7200, ["--max-kill", "--revocation-kill"])],
)
def test_warning_names_each_limit_of_the_master_that_shortens_a_grace_period(grace_s, flags):
    text = grace_warning("grace", grace_s, GraceLimits(max_seconds=3600, revocation_seconds=30))

    assert [each for each in ("--max-kill", "--revocation-kill") if each in text] == flags


def test_warning_about_a_long_grace_period_names_the_option(world, run):
    world.shell.core.grace_limits = GraceLimits(max_seconds=60, revocation_seconds=60)
    [text] = run("--kill-grace 2m true").submitted.warnings
    assert text.startswith("--kill-grace is 2m")
