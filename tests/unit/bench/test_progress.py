"""The progress lines and partial results of benchmarks."""

import json
import queue
import signal

import pytest
from click.testing import CliRunner

from bench import cli, report, uploads
from bench.processes import BenchFailed
from bench.stats import Spread


@report.step
def measure(agents):
    return {(agents, "tls"): Spread.of([2])}


def fail():
    raise BenchFailed("no agent")


def press_ctrl_c():
    raise KeyboardInterrupt


@pytest.mark.parametrize(
    ("stop", "code", "reason"),
    [
        (press_ctrl_c, 1, "interrupted"),
        (lambda: signal.raise_signal(signal.SIGTERM), 143, "interrupted"),
        (fail, 1, "BenchFailed('no agent')"),
    ],
)
def test_stopped_benchmark_saves_finished_steps_and_fails(
    tmp_path, monkeypatch, stop, code, reason
):
    monkeypatch.setattr(uploads, "run", lambda quick: (measure(5), stop()))
    (tmp_path / "uploads.json").write_text("earlier")
    handler = signal.getsignal(signal.SIGTERM)
    try:
        outcome = CliRunner().invoke(cli.main, ["uploads", "--quick", f"--results={tmp_path}"])
    finally:
        signal.signal(signal.SIGTERM, handler)
    assert outcome.exit_code == code
    assert "measure agents=5" in outcome.output
    saved = json.loads((tmp_path / "uploads.partial.json").read_text())
    assert (saved["partial"], saved["reason"]) == (True, reason)
    result = {"(5, 'tls')": {"median": 2, "low": 2, "high": 2, "runs": 1}}
    assert saved["steps"] == [{"step": "measure", "settings": {"agents": 5}, "result": result}]
    assert (tmp_path / "uploads.json").read_text() == "earlier"


def test_nested_step_is_saved_only_if_its_outer_step_is_unfinished(tmp_path):
    @report.step
    def outer(then):
        measure(1)
        then()

    with pytest.raises(BenchFailed), report.tracking("x", {}, tmp_path):
        list(map(outer, [lambda: None, fail]))
    steps = json.loads((tmp_path / "x.partial.json").read_text())["steps"]
    assert [each["step"] for each in steps] == ["outer", "measure"]


def test_complete_run_deletes_an_earlier_partial_result(tmp_path):
    (tmp_path / "x.partial.json").touch()
    with report.tracking("x", {}, tmp_path):
        measure(1)
    assert not list(tmp_path.iterdir())


def test_benchmark_without_steps_prints_a_heartbeat(tmp_path, monkeypatch):
    lines = queue.SimpleQueue()
    monkeypatch.setattr(report, "HEARTBEAT_S", 0.01)
    monkeypatch.setattr(report.click, "echo", lambda text, err: lines.put(text))
    with report.tracking("x", {}, tmp_path):
        assert lines.get().endswith("started")
        assert lines.get().endswith("still running")
