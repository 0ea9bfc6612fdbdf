"""Benchmark of the master's HTTP API.

The first part compares the cost per event of JSON, protobuf, gRPC and a bare server. The second
measures how polling dashboards affect offer latency.
"""

from __future__ import annotations

import json
import sys
import urllib.request
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

import psutil

from bench.http.dashboard import DashboardLoad
from bench.http.load import RateLoad
from bench.http.transports import TRANSPORTS
from bench.processes import LOOPBACK, BenchFailed, Processes, processes
from bench.report import Result, Row, count_errors, step
from bench.stats import Spread, percentile
from mesos_py.base.address import Address, parse_address

# Maximum relative increase in p99 offer latency while dashboards poll.
TARGET_INCREASE: Final = 0.2
QUICK_RATES: Final = RateLoad(agents=10, slots=2, rounds=1, warm_s=0.05, window_s=0.2)
QUICK_POLLED: Final = DashboardLoad(
    agents=5,
    tasks_per_agent=4,
    clients=2,
    every_s=0.05,
    probes=2,
    task_s=(0.0, 0.01),
    rounds=1,
    window_s=0.5,
    settle_s=0.1,
)
_REQUEST_TIMEOUT_S: Final = 30.0
# Row label of each phase.
_PHASES: Final = {
    "offers": "offers",
    "updates": "status updates",
    "answers": "reconciliation updates",
}


@dataclass(frozen=True)
class Options:
    """Command-line options of the HTTP benchmark.

    `mesos` is the host:port of a local Apache Mesos master to compare with. It must never have had
    agents, and cannot be reused because it remembers the benchmark's agents.
    """

    mesos: str | None = None


def run(quick: bool, overrides: Options | None = None) -> Result:
    options = overrides if overrides is not None else Options()
    rates, polled = (QUICK_RATES, QUICK_POLLED) if quick else (RateLoad(), DashboardLoad())
    with processes() as running:
        results = measure_rates(running, rates, options.mesos)
    with processes() as running:
        dashboards = measure_polled(running, polled)
    return result(rates, results, polled, dashboards)


@step
def measure_rates(running: Processes, rates: RateLoad, mesos: str | None) -> list[Any]:
    """Return one `load.Window`, as a dict, per round, server, transport and phase."""
    argv = _start_master(running, "bench.http.load")
    port_file = running.directory / "floor.port"
    floor = running.start(
        "floor", [sys.executable, "-m", "bench.http.baseline", "--port-file", str(port_file)]
    )
    port = running.wait_for(port_file, floor, "floor")
    argv += ["--floor", f"{LOOPBACK}:{port}", "--floor-pid", str(floor.pid)]
    if mesos is not None:
        pid = _listening_pid(parse_address(mesos, "--mesos"))
        _require_no_agents(mesos)
        argv += ["--mesos", mesos, "--mesos-pid", str(pid)]
    results: list[Any] = running.run("load", [*argv, "--rates", json.dumps(asdict(rates))], 600)
    return results


@step
def measure_polled(
    running: Processes, polled: DashboardLoad, module: str = "bench.http.dashboard"
) -> Any:
    """Return offer latencies with and without dashboards, and the dashboards' statistics."""
    argv = _start_master(running, module)
    return running.run("dashboard", [*argv, "--polled", json.dumps(asdict(polled))], 900)


def _start_master(running: Processes, module: str) -> list[str]:
    """Start a master and return the command that runs `module` against it."""
    port_file = running.directory / "http.port"
    # On a busy machine, expiring offers would drop work from the closed loop.
    flags = ("--http-port-file", str(port_file), "--offer-timeout", "0")
    process, grpc = running.daemon("master", *flags)
    http = f"{LOOPBACK}:{port_file.read_text().strip()}"
    argv = [sys.executable, "-m", module, "--grpc", grpc, "--http", http]
    return [*argv, "--pid", str(process.pid)]


def _listening_pid(address: Address) -> int:
    """Return the PID of the local process that listens on the address's port."""
    for each in psutil.net_connections("tcp"):
        listens = each.status == psutil.CONN_LISTEN and each.pid is not None
        if listens and each.laddr and each.laddr.port == address.port:
            return int(each.pid or 0)
    raise BenchFailed(f"no local process listens on port {address.port}")


def _require_no_agents(mesos: str) -> None:
    """Raise BenchFailed if the Mesos master knows any agents, which would distort the run."""
    try:
        with urllib.request.urlopen(
            f"http://{mesos}/metrics/snapshot", timeout=_REQUEST_TIMEOUT_S
        ) as response:
            metrics = json.load(response)
    except (OSError, ValueError) as error:
        raise BenchFailed(f"--mesos: {mesos!r}: {error}") from None
    agents = sum(metrics.get(f"master/slaves_{which}", 0) for which in ("active", "inactive"))
    if agents:
        raise BenchFailed(f"--mesos: {mesos!r}: already has {agents:g} agents; use a fresh master")


# --- Results -------------------------------------------------------------------------------------


def result(rates: RateLoad, results: list[Any], polled: DashboardLoad, dashboards: Any) -> Result:
    before_ms, after_ms = p99s_ms(dashboards["windows"])
    change = after_ms / before_ms - 1
    notes = [
        "CPU is the server's time per event, including the calls made in response: one DECLINE "
        "per OFFERS event and one ACKNOWLEDGE per update, each a separate request over HTTP. A "
        "master also handles agent traffic and allocation; the baseline only transfers the bytes.",
        "The difference between HTTP and gRPC is the overhead of HTTP itself.",
    ]
    return Result(
        name="http",
        title=(
            f"http: {rates.agents} emulated agents; {polled.clients} dashboards with "
            f"{polled.agents * polled.tasks_per_agent} tasks"
        ),
        rows=[*rate_rows(results), *polled_rows(dashboards)],
        aim=f"dashboards increase p99 offer latency by less than {TARGET_INCREASE:.0%}",
        reached=f"99th percentile {before_ms:.1f} ms without dashboards, {after_ms:.1f} ms with"
        f" ({change:+.0%})",
        met=change < TARGET_INCREASE,
        parameters={"rates": asdict(rates), "polled": asdict(polled)},
        details={"rates": results, "polled": dashboards},
        notes=notes,
        errors=count_errors("failed dashboard requests", dashboards["pages"]["refused"]),
    )


def rate_rows(results: Sequence[Any]) -> list[Row]:
    """Build the rows for event rate and CPU cost, by phase and transport."""
    windows: dict[tuple[str, str, str], list[Any]] = {}
    for each in results:
        if each["events"]:
            windows.setdefault((each["phase"], each["form"], each["server"]), []).append(each)
    rows = []
    for phase, what in _PHASES.items():
        for form in TRANSPORTS:
            ours, floor, mesos = (
                windows.get((phase, form, server), []) for server in ("master", "floor", "mesos")
            )
            if not ours:
                continue
            rows += _master_rows(f"{what}, {form}", ours)
            rows += _comparison_rows("bare aiohttp, the same bytes", ours, floor, floor=True)
            if TRANSPORTS[form] is not None:
                rows += _ratio_rows("gRPC", ours, windows.get((phase, "gRPC", "master"), []))
            rows += _mesos_rows(ours, mesos)
    return rows


def _master_rows(what: str, windows: Sequence[Any]) -> list[Row]:
    size = f"{windows[-1]['record_bytes']} bytes per record"
    return [
        Row(what, Spread.of(list(map(_rate, windows))), "1/s", digits=0, note=size),
        Row("  CPU per event", Spread.of(list(map(_cpu_us, windows))), "µs"),
    ]


def _mesos_rows(ours: Sequence[Any], mesos: Sequence[Any]) -> list[Row]:
    if not mesos:
        return []
    note = f"{mesos[-1]['record_events']:.0f} events per record"
    rate = Row("  Apache Mesos", Spread.of(list(map(_rate, mesos))), "1/s", digits=0, note=note)
    return [rate, *_comparison_rows("Mesos CPU per event", ours, mesos)]


def _comparison_rows(
    what: str, ours: Sequence[Any], other: Sequence[Any], floor: bool = False
) -> list[Row]:
    """Build the rows for another server's CPU per event and the master's ratio to it."""
    if not other:
        return []
    cost = Spread.of(list(map(_cpu_us, other)))
    return [Row(f"  {what}", cost, "µs", floor=floor), *_ratio_rows("the row above", ours, other)]


def _ratio_rows(what: str, ours: Sequence[Any], other: Sequence[Any]) -> list[Row]:
    """Build the row for the ratio of CPU per event, pairing windows of the same round."""
    if not other:
        return []
    pairs = zip(ours, other, strict=False)
    ratios = [_cpu_us(mine) / max(_cpu_us(theirs), 0.1) for mine, theirs in pairs]
    return [Row(f"  CPU relative to {what}", Spread.of(ratios), "x", digits=2)]


def _rate(window: Any) -> float:
    return float(window["events"] / window["seconds"])


def _cpu_us(window: Any) -> float:
    return float(window["cpu_s"] / window["events"] * 1e6)


def latency_rows(windows: Sequence[Any], clients: str) -> list[Row]:
    """Build the rows for offer latency and master CPU with and without the named clients."""
    rows = []
    for percent in (50, 99):
        for on in (False, True):
            samples = [each["took_ms"] for each in windows if each["on"] == on]
            spread = Spread.of([percentile(each, percent) for each in samples if each])
            what = f"offer latency with {clients}" if on else "offer latency"
            rows.append(Row(f"{what}, p{percent}", spread, "ms", floor=not on))
    for on in (False, True):
        shares = [100 * each["cpu_s"] / each["seconds"] for each in windows if each["on"] == on]
        what = f"master CPU {'with' if on else 'without'} {clients}"
        rows.append(Row(what, Spread.of(shares), "%", digits=0))
    return rows


def polled_rows(dashboards: Any) -> list[Row]:
    """Build the rows for offer latency with and without dashboards, and for their requests."""
    pages = dashboards["pages"]
    seconds = sum(each["seconds"] for each in dashboards["windows"] if each["on"])
    note = f"{pages['answers'] / seconds:.0f} responses per second, {pages['refused']} refused"
    spread = Spread(pages["p50_ms"], pages["p50_ms"], pages["p99_ms"], 1)
    row = Row("page latency, p50 and p99", spread, "ms", note=note)
    return [*latency_rows(dashboards["windows"], "dashboards"), row]


def p99s_ms(windows: Sequence[Any]) -> tuple[float, float]:
    """Return the p99 of all offer latencies without clients, and that with them."""
    without, with_ = (
        percentile([took for each in windows if each["on"] == on for took in each["took_ms"]], 99)
        for on in (False, True)
    )
    return without, with_
