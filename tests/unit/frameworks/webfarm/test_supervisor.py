"""Restarts of a balancer that exits, however many tries they take."""

import asyncio

from frameworks.webfarm.core.report import Report
from frameworks.webfarm.supervisor import supervise_balancer
from mesos_py.errors import PortInUse
from tests.kit.webfarm.alternatives import ListBalancer


class Mortal(ListBalancer):
    """A balancer that exits `deaths` times and whose first `failures` starts fail.

    `done` is set once it has restarted after its last exit.
    """

    def __init__(self, deaths, failures=0):
        super().__init__()
        self.deaths = deaths
        self.failures = failures
        self.starts = 0
        self.done = asyncio.Event()

    async def start(self):
        self.starts += 1
        if self.starts <= self.failures:
            raise PortInUse("somebody has port 80")
        return False

    async def died(self):
        # A balancer that failed to start is still dead.
        if 0 < self.starts <= self.failures:
            return
        if self.deaths:
            self.deaths -= 1
            return
        self.done.set()
        await super().died()


async def guarded(balancer):
    report = Report(1.0)
    task = asyncio.create_task(supervise_balancer(balancer, report))
    async with asyncio.timeout(30):
        await balancer.done.wait()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    return report


async def test_each_balancer_restart_is_counted():
    report = await guarded(Mortal(deaths=2))
    assert report.balancer_restarts == 2
    assert report.last_error == ""


async def test_failed_balancer_restart_adds_downtime_and_sets_the_last_error():
    balancer = Mortal(deaths=1, failures=1)
    report = await guarded(balancer)
    assert balancer.starts == 2
    assert report.balancer_restarts == 1
    assert report.balancer_downtime_s > 0.1  # the pause before the second try
    assert "somebody has port 80" in report.last_error
