"""Which instances of `mesos-py run` may be paused, and how it reports their pauses."""

import pytest

from mesos_py.cli.running.shared import offer_of
from mesos_py.model.task_units import unit_labels
from tests.kit.sdk.runs import KILLED, RUNNING, Run, node

PAUSED = RUNNING | {"pause": {"paused": True, "message": "for bob"}}
RESUMED = RUNNING | {"pause": {"paused": False, "total_seconds": 75}}


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("", True),
        ("--time-limit 11m", True),
        ("--no-pause", False),
        *(
            row
            for option in ("--time-limit 10m", "-i", "-t", "--ports 1", "--health-cmd true")
            for row in ((option, False), (f"{option} --pausable", True))
        ),
    ],
)
def test_long_batch_work_is_pausable_by_default(arguments, expected):
    run = Run(arguments)
    run.offer()

    assert unit_labels(run.tasks[0].labels).pausable == expected


@pytest.mark.parametrize("gang", ["--gang", "--together"])
def test_gang_is_pausable_only_on_request_and_as_one_unit(gang):
    plain, pausable = Run(f"{gang} -n 2"), Run(f"{gang} -n 2 --pausable")
    assert plain.start()
    assert pausable.start()

    assert not any(unit_labels(task.labels).pausable for task in plain.tasks)
    [unit] = {unit_labels(task.labels) for task in pausable.tasks}
    assert unit.pausable
    assert unit.gang


def test_each_pause_and_resume_is_reported_once():
    run = Run("")
    run.offer()

    heard = [run.update(0, each) for each in (RUNNING, PAUSED, PAUSED, RESUMED, RESUMED)]

    assert [each.text for each in heard if each.pause_changed] == [
        "lends its CPUs for bob",
        "has its CPUs back; lent them for 1 min 15 s in total",
    ]
    assert not any(each.ended for each in heard)


def test_paused_instance_that_is_killed_no_longer_counts_as_paused():
    run = Run("")
    run.offer()
    run.update(0, PAUSED)
    assert run.job.paused == {0}

    assert not run.update(0, KILLED).pause_changed
    assert not run.job.paused


def test_limited_run_declares_its_limit_and_uses_an_offer_of_lent_cpus():
    run, agent = Run("--time-limit 10m --timeout 1h"), node("a")
    offer = offer_of(agent, agent.free)
    offer.max_task_duration.nanoseconds = 600 * 10**9

    assert [need.max_task_s for need in run.job.needs()] == [610]
    [task] = run.job.on_offers([offer])[0].tasks
    assert task.max_completion_time == offer.max_task_duration
