"""The needs that a tracker declares with --min-slots."""

from mesos_py.resources import Resources
from tests.kit.mapreduce.core import WORKER_NEEDS, Shell, job_id, options, spec, splits

TASK = Resources.of(cpus=1, mem=256)
WAITING = TASK + WORKER_NEEDS


def test_nothing_is_needed_by_default():
    shell = Shell()
    shell.submit(spec(), splits(3))
    assert shell.core.minimum_demand() == []


def test_running_tasks_come_first_and_the_total_is_limited():
    shell = Shell(options(min_slots=5))
    shell.submit(spec(), splits(4))
    shell.submit(spec(2), splits(4))
    assert shell.core.minimum_demand() == [(WAITING, 5)]
    shell.agent("a0", cpus=2.1)
    shell.offer()
    assert shell.core.minimum_demand() == [(TASK, 2), (WAITING, 3)]


def test_the_slot_limit_of_a_job_limits_its_needs():
    shell = Shell(options(min_slots=10))
    shell.submit(spec(mesos__slots="3"), splits(8))
    shell.agent("a0", cpus=1.1)
    shell.offer()
    assert shell.core.minimum_demand() == [(TASK, 1), (WAITING, 2)]


def test_reduces_are_needed_once_the_maps_are_done():
    shell = Shell(options(min_slots=10))
    shell.submit(spec(reduces=3), splits(1))
    shell.agent("a0", cpus=1.1)
    shell.offer()
    assert shell.core.minimum_demand() == [(TASK, 1)]
    shell.finish(*shell.running())
    assert shell.core.minimum_demand() == [(WAITING, 3)]


def test_a_killed_job_needs_nothing():
    shell = Shell(options(min_slots=10))
    shell.submit(spec(), splits(3))
    shell.core.kill(job_id(), "no longer wanted", shell.now_s)
    assert shell.core.minimum_demand() == []
