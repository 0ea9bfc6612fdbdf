"""Benchmark of the time from killing the leader until all peers are back and offers resume."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from statistics import median
from typing import Any, Final

from bench.failover import apache_mesos, election
from bench.failover.rounds import BaselinePair, MasterPair, Servers, measure
from bench.failover.workload import Load
from bench.processes import BenchFailed, processes
from bench.report import Result, Row, count_errors, step
from bench.stats import Spread, mean_text

SIZES: Final = (200, 1_000, 4_000)
TLS_SIZES: Final = (4_000, 10_000)
# The target recovery times, by (whether TLS is on, number of agents). The target for other
# configurations is PUBLISHED_S.
TARGETS_S: Final = {(False, 4_000): 3.0, (True, 4_000): 4.0, (True, 10_000): 10.0}
PUBLISHED_S: Final = 8.0
QUICK: Final = Load(agents=20, frameworks=4, roles=2, rounds=1, rest_s=0.2)
MESOS_LOAD: Final = Load(
    agents=apache_mesos.AGENTS, frameworks=1, roles=1, cold_rounds=0, idle=True, rest_s=1.0
)

Rounds = list[dict[str, Any]]
Measurement = tuple[Load, Rounds, Rounds]


def run(
    quick: bool,
    program: Path | None = None,
    tls: bool = False,
    sizes: Sequence[int] = (),
    runs: int | None = None,
    masters: Sequence[Path] = (),
    only_cold: bool = False,
) -> Result:
    """Run the benchmark, and also against Apache Mesos if `program` is given.

    See `apache_mesos.MesosCluster` for the interface of `program`. `masters` are the `mesos-py`
    commands of other installations to compare. `only_cold` skips the baseline server and the rounds
    in which agents and frameworks connect to the standby master before the failover.
    """
    if tls and program is not None:
        raise BenchFailed("--peer cannot be combined with --tls")
    if only_cold and program is not None:
        raise BenchFailed("--peer cannot be combined with --only cold")
    sizes = sizes or (TLS_SIZES if tls else SIZES)
    loads = [QUICK] if quick else [Load(agents=size) for size in sizes]
    loads = [replace(load, tls=tls, rounds=runs or load.rounds) for load in loads]
    if only_cold:
        loads = [replace(load, rounds=0, cold_rounds=runs or 1) for load in loads]
    measured: list[Measurement] = []
    rows: list[Row] = []
    errors: list[str] = []
    details: dict[str, Any] = {}
    for load in loads:
        name = f"{load.agents} agents"
        rounds, baselines = _measure(name, _masters(), load), []
        if not only_cold:
            baselines = _measure(f"{name}, bare server", BaselinePair(), replace(load, rounds=1))
        measured.append((load, rounds, baselines))
        rows += _rows(name, load, rounds, baselines)
        details[str(load.agents)] = {"rounds": rounds, "floors": baselines}
        errors += _errors(name, rounds) + _errors(f"{name}, bare server", baselines)
        for command in masters:
            label = f"{name}, {command}"
            theirs = _measure(label, _masters(), load, command)
            rows += [*_rows(label, load, theirs, []), _cold_ratio(load, theirs, rounds)]
            details[label] = {"rounds": theirs}
            errors += _errors(label, theirs)
    if program is not None:
        idle = replace(MESOS_LOAD, rounds=loads[0].rounds)
        rows += _compare_with_mesos(program, idle, details, errors)
    return _result(measured, rows, details, errors)


@step
def _measure(label: str, servers: Servers, load: Load, command: Path | None = None) -> Rounds:
    with processes() as running:
        if command is not None:
            running.command = [str(command)]
        try:
            return measure(running, servers, load)
        except BenchFailed as error:
            raise BenchFailed(f"{label}: {error}") from None


def _masters() -> Servers:
    return election.ZooKeeperMasters() if election.available() else MasterPair()


def _compare_with_mesos(
    program: Path, load: Load, details: dict[str, Any], errors: list[str]
) -> list[Row]:
    with processes() as running:
        rounds = measure(running, _masters(), load)
    errors.extend(_errors(f"{load.agents} idle agents", rounds))
    ours = [each["flowing_s"] for each in rounds]
    with processes() as running:
        theirs = apache_mesos.measure_mesos(
            program, running, election.SESSION_S, load.rounds, load.rest_s
        )
    details["peer"] = theirs
    return [
        _row(f"{load.agents} idle agents: time to the next offer", ours),
        _row("  Apache Mesos", theirs),
    ]


def _result(
    measured: list[Measurement], rows: list[Row], details: dict[str, Any], errors: list[str]
) -> Result:
    load = measured[-1][0]
    medians_s = {x.agents: _median_s(y[: x.rounds] or y) for x, y, _ in measured}
    # The recovery time targets apply only to rounds in which agents and frameworks were already
    # connected to the standby master.
    sizes = list(medians_s) if load.rounds else []
    targets_s = {size: TARGETS_S.get((load.tls, size), PUBLISHED_S) for size in sizes}
    lost = sum(each["lost_agents"] for _, rounds, _ in measured for each in rounds)
    how = (
        f"ZooKeeper election, {election.SESSION_S:g} s session timeout"
        if election.available()
        else "no election, because ZooKeeper is not installed"
    )
    return Result(
        name="failover" + ("_tls" if load.tls else "") + ("" if load.rounds else "_cold"),
        title=f"failover: leader killed, {load.frameworks} frameworks; {how}",
        rows=rows,
        aim=f"{_times(targets_s)}; no agent unreachable" if sizes else "no agent unreachable",
        reached=f"{_times(medians_s)}; {lost} unreachable",
        met=not lost and all(medians_s[size] < targets_s[size] for size in sizes),
        parameters={"loads": [asdict(load) for load, _, _ in measured]},
        details=details,
        errors=errors,
    )


def _errors(label: str, rounds: Rounds) -> list[str]:
    lost = sum(each["lost_agents"] for each in rounds)
    return count_errors(f"{label}: agents marked unreachable", lost) + [
        f"{label}: {each['complaints'][0]}" for each in rounds if each["complaints"]
    ]


def _median_s(rounds: Rounds) -> float:
    return float(median(each["flowing_s"] for each in rounds))


def _cold_ratio(load: Load, theirs: Rounds, ours: Rounds) -> Row:
    ratio = _median_s(theirs[load.rounds :]) / _median_s(ours[load.rounds :])
    return _row("  time until offers resume, relative to this version", [ratio], "x")


def _times(by_size: dict[int, float]) -> str:
    return ", ".join(f"{seconds:.2f} s with {size} agents" for size, seconds in by_size.items())


def _row(what: str, values: list[float], unit: str = "s", floor: bool = False) -> Row:
    note = f"mean {mean_text(values, 2)}"
    return Row(what, Spread.of(values), unit, floor, note, 2)


def _rows(name: str, load: Load, rounds: Rounds, baselines: Rounds) -> list[Row]:
    peers = load.agents + load.frameworks
    return [
        *_round_rows(name, peers, rounds[: load.rounds], baselines[:1]),
        *_round_rows(f"{name}, not connected ahead", peers, rounds[load.rounds :], baselines[1:]),
    ]


def _round_rows(name: str, peers: int, rounds: Rounds, baselines: Rounds) -> list[Row]:
    if not rounds:
        return []

    def baseline(what: str, values: list[float], unit: str) -> list[Row]:
        return [_row(what, values, unit, floor=True)] if values else []

    return [
        _row(f"{name}: time until offers resume", [x["flowing_s"] for x in rounds]),
        _row("  leader detection", [x["named_s"] for x in rounds]),
        _row("  re-registration", [_reregistration_s(x) for x in rounds]),
        *baseline(
            "  re-registration, bare grpc.aio server",
            [_reregistration_s(x) for x in baselines],
            "s",
        ),
        _row("  wait for the next offer", [x["flowing_s"] - x["back_s"] for x in rounds]),
        _row("  agents marked unreachable", [x["lost_agents"] for x in rounds], "agents"),
        _row("  running tasks on them", [x["lost_tasks"] for x in rounds], "tasks"),
        _row("  memory of the standby", [x["standby_bytes"] / 2**20 for x in rounds], "MB"),
        _row("  CPU per peer, new leader", [_cpu_ms(x, peers) for x in rounds], "ms"),
        *baseline("  CPU per peer, bare server", [_cpu_ms(x, peers) for x in baselines], "ms"),
    ]


def _reregistration_s(results: dict[str, Any]) -> float:
    return float(results["back_s"] - results["named_s"])


def _cpu_ms(results: dict[str, Any], peers: int) -> float:
    return float(results["server_cpu_s"] / peers * 1000)
