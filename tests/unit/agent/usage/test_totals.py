"""The total CPU and memory usage that an agent reports to the master."""

import asyncio

import pytest

from agent.core.operator_views import Container
from agent.usage.totals import Totals, report_totals
from mesos_py.v1.agent_pb2 import Call

MIB = 2**20


def container(name, user_s=0.0, system_s=0.0, **memory):
    used = {"cpus_user_time_secs": user_s, "cpus_system_time_secs": system_s, **memory}
    return Container(container_id={"value": name}, resource_statistics=used)


def cpus(*samples):
    """Return the CPU usage after each sample but the first, with samples 10 s apart."""
    totals = Totals()
    found = [totals.add(sample, 10.0 * number) for number, sample in enumerate(samples)]
    return [each.cpus for each in found[1:]]


def test_first_sample_gives_no_agent_usage_total():
    assert Totals().add([container("a", 5, mem_rss_bytes=MIB)], 1.0) is None


def test_idle_agent_reports_zero_usage():
    totals = Totals()
    totals.add([], 0.0)
    assert totals.add([], 1.0) == Call.Usage(cpus=0, mem=0)


def test_cpu_usage_is_the_growth_of_user_and_system_time():
    before = [container("a", 100, 10), container("b", 1)]
    after = [container("a", 108, 12), container("b", 6)]
    assert cpus(before, after, after) == [1.5, 0]


def test_cpu_time_of_a_new_container_is_counted_from_zero():
    assert cpus([], [container("a", 5)]) == [0.5]


def test_exited_container_does_not_reduce_the_agents_usage_total():
    assert cpus([container("a", 100), container("b", 1)], [container("b", 6)]) == [0.5]


def test_falling_counter_does_not_reduce_the_agents_usage_total():
    before = [container("a", 100), container("b", 1)]
    assert cpus(before, [container("a", 40), container("b", 6)]) == [0.5]


def test_missed_sample_does_not_recount_a_containers_lifetime_cpu_time():
    assert cpus([container("a", 100)], [container("a")], [container("a", 105)]) == [0, 0.5]


def test_agent_memory_usage_sums_container_rss_with_a_fallback_to_total_bytes():
    totals = Totals()
    totals.add([container("old", mem_rss_bytes=64 * MIB)], 0.0)
    sample = [
        container("a", mem_rss_bytes=3 * MIB, mem_total_bytes=100 * MIB),
        container("b", mem_total_bytes=MIB // 2),
    ]
    assert totals.add(sample, 1.0).mem == 3.5


@pytest.mark.parametrize("now_s", [5.0, 4.0])
def test_no_usage_is_reported_unless_time_has_advanced(now_s):
    totals = Totals()
    totals.add([container("a", 1)], 5.0)
    assert totals.add([container("a", 2)], now_s) is None


class Collector:
    """A collector that returns or raises the given results and then blocks."""

    def __init__(self, *results):
        self.results = list(results)
        self.exhausted = asyncio.Event()
        self.closed = False

    async def sample(self):
        if not self.results:
            self.exhausted.set()
            await asyncio.Event().wait()
        if isinstance(result := self.results.pop(0), Exception):
            raise result
        return result

    async def close(self):
        self.closed = True


async def test_usage_reporting_continues_after_an_error_and_closes_the_collector_on_cancel():
    sample = [container("a", mem_rss_bytes=MIB)]
    collector, reports = Collector(sample, sample, OSError("unreadable"), sample), []
    task = asyncio.create_task(report_totals(collector, 0.001, reports.append))
    await collector.exhausted.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert reports == [None, Call.Usage(mem=1), None, Call.Usage(mem=1)]
    assert collector.closed
