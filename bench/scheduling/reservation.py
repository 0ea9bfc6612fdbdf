"""Benchmark of how punctually an advance reservation starts on a busy cluster."""

from __future__ import annotations

import shlex
import time
from datetime import UTC, datetime
from typing import Final

from bench.processes import BenchFailed, processes
from bench.report import Result, Row, count_errors, step
from bench.scheduling.cluster import AGENTS, CPUS, Cluster
from bench.stats import Spread

MAX_DELAY_S: Final = 5.0
LEAD_S: Final = 60
RUNS: Final = 3
_TASK_S: Final = 5
_LIMIT_S: Final = 6
_GANG: Final = ("--user", "bob", "--role", "lab", "--gang", "-n", str(CPUS))


def run(quick: bool, runs: int | None = None) -> Result:
    lead_s, runs = 20 if quick else LEAD_S, runs or (1 if quick else RUNS)
    idle_s, delays_s, kills = zip(*(_measure(lead_s) for _ in range(runs)), strict=True)
    delay = Spread.of(delays_s)
    return Result(
        name="advance_reservation",
        title=f"advance_reservation: {CPUS} CPUs that a backlog of limited tasks keeps busy",
        rows=[
            Row("delay of the reserved gang", delay, "s", digits=2),
            Row("  the gang on the idle cluster", Spread.of(idle_s), "s", floor=True, digits=2),
            Row("killed tasks", Spread.of(kills), "", digits=0),
        ],
        aim=f"every start within {MAX_DELAY_S:g} s, and no kill",
        reached=f"at most {delay.high:.2f} s, with {sum(kills)} kills",
        met=delay.high <= MAX_DELAY_S and not any(kills),
        parameters={"lead_s": lead_s, "runs": runs},
        errors=count_errors("killed tasks", sum(kills)),
    )


@step
def _measure(lead_s: int) -> tuple[float, float, int]:
    """Run a gang in an advance reservation on a busy cluster.

    Returns the gang's start-up time on an idle cluster, its delay after the reservation begins, and
    the number of killed tasks.
    """
    with processes() as running:
        cluster = Cluster(running)
        cluster.time_to_start_s(*_GANG)
        idle_s = cluster.time_to_start_s(*_GANG)
        log = shlex.quote(str(running.directory / "tasks"))
        script = f"echo $$ $(date +%s.%N) >> {log}; sleep {_TASK_S}; echo $$ end >> {log}"
        options = "--user", "ann", "-n", "1000", "--time-limit", f"{_LIMIT_S}s"
        backlog = running.start("backlog", cluster.argv("run", *options, script))
        cluster.wait_until(lambda: len(cluster.lines("tasks")) >= CPUS, "backlog")
        start_s = int(time.time()) + lead_s
        period = "--start", datetime.fromtimestamp(start_s, UTC).isoformat(), "--duration", "10m"
        size = "--resources", f"cpus:{CPUS // AGENTS};mem:4096", "--count", str(AGENTS)
        cluster.call("calendar create", "bench", "--role", "lab", *period, *size)
        time.sleep(max(0.0, start_s - time.time()))
        # Submit the gang only now. Earlier, it could start on its role's fair share instead of the
        # reservation.
        delay_s = cluster.last_start_s(*_GANG) - start_s
        time.sleep(_LIMIT_S)
        if backlog.poll() is not None:
            raise BenchFailed(f"the backlog ended early:\n{running.log_tail('backlog')}")
        events = [line.split() for line in cluster.lines("tasks")]
    started = {pid for pid, what in events if what != "end" and float(what) < start_s + delay_s}
    return idle_s, delay_s, len(started - {pid for pid, what in events if what == "end"})
