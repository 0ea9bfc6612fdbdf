"""A benchmark waits while its load progresses, and names the cause when it fails."""

import json
import re

import pytest

from bench.failover.shards import Progress, Shards
from bench.processes import BenchFailed, processes

IDLE = ["sh", "-c", "exec sleep 600"]


@pytest.fixture
def running():
    with processes() as started:
        yield started


def test_only_a_new_phase_or_a_new_maximum_counts_as_progress():
    progress, seen = Progress(0), []
    reports = [(0, "a", 5), (0, "a", 6), (0, "a", 2), (0, "a", 6), (1, "a", 1), (0, "b", 0)]
    for now_s, report in enumerate(reports, 1):
        progress.record(*report, now_s)
        seen.append(progress.last_s)
    assert seen == [1, 2, 2, 2, 5, 6]


def test_stalled_load_reports_its_phase_counts_and_file_limit(running):
    report = {"phase": "registrations", "count": 7, "summary": "agents 7 of 9"}
    (running.directory / "progress.0").write_text(json.dumps(report))
    with pytest.raises(BenchFailed, match="no progress") as failure:
        Shards(running, IDLE, 1, stall_s=0).wait_for("steady-0")
    assert "load-0 was waiting for registrations: agents 7 of 9" in str(failure.value)
    assert re.search(r"load-0 is running: .* \d+ of \d+ open files", str(failure.value))


def test_crashed_master_fails_the_load_with_its_status_and_log(running):
    running.start("master-1", ["sh", "-c", "echo disk full; exit 3"])
    with pytest.raises(BenchFailed, match="master-1 exited with 3\n    disk full"):
        Shards(running, IDLE, 1, stall_s=600).wait_for("steady-0")


def test_process_killed_before_it_is_ready_is_reported_with_the_signal(running):
    process = running.start("load", IDLE)
    process.kill()
    with pytest.raises(BenchFailed, match=r"load was ended by signal 9 .*\n    \(empty log\)"):
        running.wait_for(running.directory / "ready", process, "load")
