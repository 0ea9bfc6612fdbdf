"""A master whose disk is full, even while another process takes every byte that is freed."""

import contextlib
import subprocess
import sys

import pytest

from tests.kit.chaos.daemons import Disk
from tests.kit.cluster import Cluster, Daemon
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", "unshare", "mount", "nsenter")

FULL = "the master's disk is full"
GRABBER = """
import contextlib, sys, time
with open(sys.argv[1], "ab", buffering=0) as file:
    while True:
        with contextlib.suppress(OSError):
            while True:
                file.write(bytes(4096))
        time.sleep(0.001)
"""
# Overwrites one record until the WAL has been reused several times, and then adds records until
# the reserve is used up.
WRITER = """
import asyncio, sys
from pathlib import Path
from master.registry.sqlite import SqliteStorage
from mesos_py.errors import Unavailable

async def main():
    storage = SqliteStorage(Path(sys.argv[1]))
    print(len((await storage.claim()).records))
    count = 0
    try:
        if sys.argv[2:]:
            for number in range(200):
                await storage.write([{"0": bytes([number]) * 100_000}])
            while True:
                await storage.write([{str(count): bytes(100_000)}])
                count += 1
    except Unavailable as error:
        print(count, error)
    await storage.close()

asyncio.run(main())
"""


@contextlib.contextmanager
def kept_full(disk):
    disk.fill()
    with subprocess.Popen([sys.executable, "-c", GRABBER, disk.path / "filler"]) as grabber:
        try:
            yield
        finally:
            grabber.kill()
    disk.free()


@pytest.fixture
def small(tmp_path):
    """Yield a cluster, and the small disk of its master."""
    cluster = Cluster(tmp_path)
    master = cluster.master
    with contextlib.closing(Disk(master.work_dir, "64m")) as disk:
        master.argv = lambda: [*disk.prefix, *Daemon.argv(master)]
        with cluster:
            cluster.start_agent()
            yield cluster, disk


@pytest.mark.parametrize("end", [None, Daemon.stop, Daemon.kill], ids=["running", "stop", "kill"])
def test_job_can_be_inspected_and_cancelled_on_a_full_disk(small, end):
    cluster, disk = small
    cluster.cli("run", "-d", "--name", "hog", "echo started; exec sleep 600")
    until(lambda: cluster.cli("logs", "1").out == b"started\n")

    with kept_full(disk):
        if end is not None:
            end(cluster.master)
            cluster.master.start()
            cluster.wait_for_agent("a", "connected")
        until(lambda: b"hog" in cluster.cli("queue").out)
        assert cluster.cli("job", "status", "1").code == 0
        assert cluster.cli("logs", "1").out == b"started\n"
        refused = cluster.cli("run", "true")
        assert (refused.code != 0, FULL in refused.err) == (True, True), refused
        assert cluster.cli("job", "cancel", "1").code == 0
        until(lambda: b"hog" not in cluster.cli("queue").out)

    assert cluster.cli("run", "true").code == 0


def test_registry_keeps_every_confirmed_write_when_its_reserve_runs_out(tmp_path):
    def write(*more):
        argv = [*disk.prefix, sys.executable, "-c", WRITER, tmp_path / "m", *more]
        return subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=True).stdout

    with contextlib.closing(Disk(tmp_path / "m", "32m")) as disk:
        write()
        with kept_full(disk):
            _, count, error = write("fill").split(maxsplit=2)

        assert (int(count) > 30, error.endswith("the disk is full\n")) == (True, True)
        assert write().strip() == count


def test_master_without_any_space_names_the_disk_and_recovers(small):
    cluster, disk = small
    cluster.master.stop()
    (disk.path / "registry.sqlite-wal").unlink()

    with kept_full(disk):
        cluster.master.launch()
        until(lambda: "leadership given up" in cluster.master.log)
        for words in (("queue",), ("job", "cancel", "1")):
            assert FULL in cluster.cli(*words).err

    cluster.master.ready()
    # The listing is complete once the agent has registered again.
    until(lambda: cluster.cli("queue").code == 0)
