"""The exit status of benchmarks whose runs have errors, and of options that they would ignore."""

import asyncio
import json
import signal

import pytest
from click.testing import CliRunner

from bench import cli, failover, launch, uploads
from bench.failover import election
from bench.kit.background import cancel_all
from bench.processes import BenchFailed, processes
from bench.report import Result, Row
from bench.scheduling import reservation
from bench.stats import Spread


@pytest.fixture
def bench(tmp_path, monkeypatch):
    monkeypatch.setattr(cli.plot, "draw", lambda result, path: result.rows[0])
    handler = signal.getsignal(signal.SIGTERM)
    yield lambda *args: CliRunner().invoke(cli.main, ["--quick", f"--results={tmp_path}", *args])
    signal.signal(signal.SIGTERM, handler)


def returning(name, **fields):
    return lambda quick: Result(name, name, [Row("time", Spread.of([1]), "s")], "", "", **fields)


def test_run_with_errors_is_shown_and_saved_and_fails_after_the_other_runs(
    bench, tmp_path, monkeypatch
):
    monkeypatch.setattr(uploads, "run", returning("uploads", met=True, errors=["lost [/file]"]))
    monkeypatch.setattr(launch, "run", returning("launch", met=True))
    outcome = bench("uploads", "launch")
    assert outcome.exit_code == 1
    assert "error: lost [/file]" in outcome.output
    assert outcome.output.endswith("had errors: uploads\n")
    saved = json.loads((tmp_path / "uploads.json").read_text())
    assert (saved["errors"], saved["met"]) == (["lost [/file]"], False)
    assert (tmp_path / "launch.json").exists()


def test_missed_target_is_not_an_error(bench, monkeypatch):
    monkeypatch.setattr(launch, "run", returning("launch", met=False))
    assert bench("launch").exit_code == 0


def test_benchmark_that_lacks_a_tool_fails_and_names_the_tool(bench, monkeypatch):
    monkeypatch.setattr(election, "available", lambda: False)
    outcome = bench("marathon")
    assert "error: needs ZooKeeper" in outcome.output
    assert outcome.output.endswith("had errors: marathon\n")


@pytest.mark.parametrize(("kills", "code"), [(0, 0), (2, 1)])
def test_reservation_benchmark_fails_only_if_tasks_were_killed(bench, monkeypatch, kills, code):
    monkeypatch.setattr(reservation, "_measure", lambda lead_s: (0.1, 0.1, kills))
    assert bench("advance_reservation").exit_code == code


def test_failover_benchmark_reports_the_errors_of_every_master(monkeypatch):
    rounds = [{"flowing_s": 1.0, "lost_agents": 3, "complaints": ["closed"]}]
    monkeypatch.setattr(failover, "_measure", lambda *args: rounds)
    monkeypatch.setattr(failover, "_rows", lambda *args: [])
    assert failover.run(True, masters=["old"], only_cold=True).errors == [
        f"{label}: {error}"
        for label in ("20 agents", "20 agents, old")
        for error in ("agents marked unreachable: 3", "closed")
    ]


def test_daemon_that_ends_during_a_run_fails_the_benchmark():
    def run():
        with processes() as running:
            running.command = ["false"]
            (running.directory / "agent.port").write_text("1")
            running.daemon("agent")[0].wait()

    with pytest.raises(BenchFailed, match="agent ended during the run"):
        run()


async def test_cancel_all_reports_a_background_task_that_had_failed():
    async def fail():
        raise OSError("reset")

    waiting, failed = asyncio.create_task(asyncio.Event().wait()), asyncio.create_task(fail())
    await asyncio.wait([failed])
    with pytest.raises(BenchFailed, match="reset"):
        await cancel_all([waiting, failed])
    assert waiting.cancelled()


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["--master=/bin/true", "scale", "launch"], "--master does not apply to the launch"),
        (["--probes=2", "launch"], "--probes requires the scale benchmark"),
    ],
)
def test_option_that_a_benchmark_would_ignore_is_refused(bench, args, message):
    outcome = bench(*args)
    assert outcome.exit_code == 2
    assert message in outcome.output
