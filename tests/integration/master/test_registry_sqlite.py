"""The SQLite registry under kill -9, before each statement and at an arbitrary time."""

from __future__ import annotations

import asyncio
import os
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from master.registry.base import coalesce
from master.registry.sqlite import NAME, SqliteStorage
from tests.kit.cluster import Daemon
from tests.kit.waiting import until

ROOT = Path(__file__).parents[3]

# Prints the number of each confirmed write. A nonzero second argument makes it kill itself before
# the statement with that number, counted from its claim.
WRITER = """
import asyncio, os, signal, sys
from pathlib import Path
from master.registry.sqlite import SqliteStorage

async def main():
    storage = SqliteStorage(Path(sys.argv[1]))
    await storage.claim()
    left = int(sys.argv[2])

    def statement(text):
        nonlocal left
        left -= 1
        if left == 0:
            os.kill(os.getpid(), signal.SIGKILL)

    if left:
        storage._thread.submit(storage._file._db.set_trace_callback, statement).result()
    number = 0
    while number < 4 or not left:
        await storage.write([
            {f"agent/{number}": b"%d" % number, f"agent/{number - 2}": None},
            {"weight/a": b"%d" % number},
        ])
        print(number, flush=True)
        number += 1

asyncio.run(main())
"""


def operations(count: int) -> list[dict[str, bytes | None]]:
    """Return the operations of WRITER's first `count` writes."""
    asked: list[dict[str, bytes | None]] = []
    for number in range(count):
        text = b"%d" % number
        asked.append({f"agent/{number}": text, f"agent/{number - 2}": None})
        asked.append({"weight/a": text})
    return asked


def records(count: int) -> dict[str, bytes]:
    """Return the expected records after `count` operations."""
    folded = coalesce(operations(count // 2 + 1)[:count])
    return {key: value for key, value in folded.items() if value is not None}


def read(work_dir: Path) -> tuple[int, dict[str, bytes]]:
    async def claim() -> tuple[int, dict[str, bytes]]:
        storage = SqliteStorage(work_dir)
        try:
            claimed = await storage.claim()
        finally:
            await storage.close()
        return claimed.epoch, claimed.records

    return asyncio.run(claim())


def writer(work_dir: Path, kill_at: int) -> subprocess.Popen[bytes]:
    argv = [sys.executable, "-c", WRITER, str(work_dir), str(kill_at)]
    return subprocess.Popen(argv, cwd=ROOT, stdout=subprocess.PIPE)


# A write is BEGIN, SELECT, three changes, COMMIT and two queries about the reserve. This covers two
# writes and part of a third.
@pytest.mark.parametrize("kill_at", range(1, 19))
def test_sqlite_registry_crash_before_any_statement_keeps_exactly_the_committed_writes(
    tmp_path, kill_at
):
    process = writer(tmp_path, kill_at)
    out, _ = process.communicate(timeout=60)
    assert process.returncode == -signal.SIGKILL
    confirmed = len(out.split())
    assert confirmed == (kill_at - 1) // 8
    committed = (kill_at + 1) // 8
    assert read(tmp_path) == (2, records(2 * committed))


def test_sqlite_registry_crash_at_an_arbitrary_time_keeps_confirmed_writes_atomically(tmp_path):
    process = writer(tmp_path, 0)
    assert process.stdout is not None
    received: list[bytes] = []
    for _ in range(50):
        received.append(process.stdout.readline())
    os.kill(process.pid, signal.SIGKILL)
    received += process.stdout.readlines()
    process.stdout.close()
    process.wait()
    confirmed = len(received)
    # The next write may or may not have committed, but never only one of its two operations.
    epoch, found = read(tmp_path)
    assert epoch == 2
    assert found in (records(2 * confirmed), records(2 * confirmed + 2))


@pytest.mark.extended
async def test_master_blocked_on_a_locked_registry_still_exits_on_sigterm(tmp_path):
    daemon = Daemon("master", "m", tmp_path, {})
    daemon.work_dir.mkdir()
    await SqliteStorage(daemon.work_dir).close()
    holder = sqlite3.connect(daemon.work_dir / NAME, isolation_level=None)
    try:
        holder.execute("BEGIN IMMEDIATE")
        daemon.launch()
        until(lambda: "leadership given up" in daemon.log)
        assert (daemon.alive, daemon.is_ready) == (True, False)
        daemon.process.send_signal(signal.SIGTERM)
        assert daemon.process.wait(60) == 0
    finally:
        holder.close()
        if daemon.alive:
            daemon.process.kill()
            daemon.process.wait()
