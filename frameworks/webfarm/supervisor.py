"""Automatic restart of the load balancer."""

from __future__ import annotations

import asyncio
from typing import Final

from frameworks.webfarm.core.balancer import Balancer
from frameworks.webfarm.core.report import Report
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs

log = logs.get("webfarm.guard")

# Delays before consecutive restarts, and the uptime that resets the sequence.
RESTART_DELAYS_S: Final = (0.0, 0.2, 1.0, 5.0)
STABLE_UPTIME_S: Final = 60.0


async def supervise_balancer(balancer: Balancer, report: Report) -> None:
    """Restart a running balancer whenever it exits, until cancelled.

    Restart counts, downtime and start-up errors are recorded in `report`.
    """
    loop = asyncio.get_running_loop()
    failures, started_s = 0, loop.time()
    died_s: float | None = None
    while True:
        await balancer.died()
        died_s = loop.time() if died_s is None else died_s
        if loop.time() - started_s > STABLE_UPTIME_S:
            failures = 0
        await asyncio.sleep(RESTART_DELAYS_S[min(failures, len(RESTART_DELAYS_S) - 1)])
        failures += 1
        try:
            await balancer.start()
        except MesosPyError as error:
            report.last_error = str(error)
            log.error("failed to restart balancer", why=str(error))
        else:
            downtime_s = round(loop.time() - died_s, 3)
            report.balancer_restarts += 1
            report.balancer_downtime_s += downtime_s
            died_s = None
            log.warning("balancer restarted", away_s=downtime_s)
        started_s = loop.time()
