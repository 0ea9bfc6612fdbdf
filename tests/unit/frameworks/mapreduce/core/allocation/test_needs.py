"""The demand that a tracker declares."""

from frameworks.mapreduce.core.allocation.needs import STALLED_S
from frameworks.mapreduce.core.state.effects import AgentOffer
from mesos_py.resources import Resources
from mesos_py.scheduler.avoidance import FIRST_WAIT_S
from tests.kit.mapreduce.core import WORKER_NEEDS, Shell, job_id, options, spec, splits

TASK = Resources.of(cpus=1, mem=256)
WAITING = TASK + WORKER_NEEDS
WORKER = (WORKER_NEEDS, 1)


def sizes(shell):
    return [(need.resources, need.count) for need in shell.core.needs()]


def test_declared_demand_includes_all_tasks_with_the_running_ones_first():
    shell = Shell()
    shell.submit(spec(), splits(4))
    shell.submit(spec(2), splits(4))
    assert sizes(shell) == [(WAITING, 8)]
    shell.agent("a0", cpus=2.1)
    shell.offer()
    assert sizes(shell) == [WORKER, (TASK, 2), (WAITING, 6)]
    assert all(need.preemptible for need in shell.core.needs())


def test_min_slots_caps_the_number_of_tasks_declared_as_demand():
    shell = Shell(options(min_slots=5))
    shell.submit(spec(), splits(8))
    shell.agent("a0", cpus=2.1)
    shell.offer()
    assert sizes(shell) == [WORKER, (TASK, 2), (WAITING, 3)]


def test_waiting_tasks_are_declared_as_demand_in_scheduling_order():
    shell = Shell(options(order="priority"))
    shell.submit(spec(), splits(1))
    urgent = spec(2, mapreduce__job__priority="HIGH", mapreduce__map__memory__mb="512")
    shell.submit(urgent, splits(2))
    assert sizes(shell) == [(WAITING + Resources.of(mem=256), 2), (WAITING, 1)]


def test_jobs_slot_limit_caps_its_declared_demand():
    shell = Shell()
    shell.submit(spec(mesos__slots="3"), splits(8))
    shell.agent("a0", cpus=1.1)
    shell.offer()
    assert sizes(shell) == [WORKER, (TASK, 1), (WAITING, 2)]


def test_reduces_are_declared_as_demand_once_the_maps_are_done():
    shell = Shell()
    shell.submit(spec(reduces=3), splits(1))
    shell.agent("a0", cpus=1.1)
    shell.offer()
    assert sizes(shell) == [WORKER, (TASK, 1)]
    shell.finish(*shell.running())
    assert sizes(shell) == [WORKER, (WAITING, 3)]


def test_killed_job_declares_no_demand():
    shell = Shell()
    shell.submit(spec(), splits(3))
    shell.core.kill(job_id(), "no longer wanted", shell.now_s)
    assert sizes(shell) == []


def test_demand_beyond_max_workers_is_restricted_to_hosts_that_have_a_worker():
    shell = Shell(options(max_workers=2))
    shell.submit(spec(), splits(5))
    assert sizes(shell) == [(WAITING, 2)]
    shell.agent("a0", cpus=1.1)
    shell.offer()
    assert sizes(shell) == [WORKER, (TASK, 1), (WAITING, 1), (TASK, 3)]
    assert [len(need.hosts) for need in shell.core.needs()] == [0, 0, 0, 1]


def test_a_retry_avoids_the_agent_on_which_it_failed_for_a_while():
    shell = Shell()
    shell.submit(spec(), splits(1))
    shell.agent("a0")
    shell.offer()
    shell.fail(*shell.running())
    large, small = Resources.of(cpus=8, mem=8192), Resources.of(cpus=0.1)
    shell.core.set_agent_sizes({"a0": large, "busy": small})
    assert not shell.core.needs()[-1].avoid
    shell.core.set_agent_sizes({"a0": large, "busy": large})
    assert shell.core.needs()[-1].avoid == {"a0"}
    shell.tick(FIRST_WAIT_S)
    assert not shell.core.needs()[-1].avoid


def test_declared_demand_drops_its_preferred_hosts_after_the_locality_wait_without_offers():
    shell = Shell()
    shell.submit(spec(), splits(2, [("h1",), ("h2",)]))
    shell.tick(STALLED_S)
    assert [need.hosts for need in shell.core.needs()] == [{"h1", "h2"}]
    shell.tick(60)
    assert [need.hosts for need in shell.core.needs()] == [set()]


def test_tasks_are_placed_on_reserved_and_unreserved_resources():
    shell = Shell()
    shell.submit(spec(), splits(3))
    offered = Resources.parse_reserved("cpus(edge):1.1;cpus:1;mem(edge):4096")
    shell.core.offers([AgentOffer("o", "a0", "h0", "", offered)], shell.now_s)
    assert sizes(shell) == [WORKER, (TASK, 2), (WAITING, 1)]
