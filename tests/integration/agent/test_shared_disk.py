"""A greedy and a modest tenant on a real agent's fetchers and disk."""

import contextlib
import os
import shutil

import pytest

from agent.fetcher.fetcher import MAX_CONCURRENT
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import FakeMaster, eventually, running_agent
from tests.kit.agent.web_server import Web
from tests.kit.chaos.daemons import Disk

pytestmark = pytest.mark.needs("root", "unshare", "mount", "nsenter")

GREEDY, MODEST = "nobody", "daemon"
ENFORCED = ("--isolation=disk", "--enforce-container-disk-quota")
QUICK = ("--health-interval=100ms", "--disk-watch-interval=200ms")
URI = pb.CommandInfo.URI
extended = pytest.mark.extended


def task(name, user, script="true", *uris):
    return command(name, cpus=0.01, command=pb.CommandInfo(value=script, user=user, uris=uris))


@pytest.fixture
def disk(tmp_path):
    with contextlib.closing(Disk(tmp_path / "agent", "32m")) as made:
        yield made


async def test_stalled_downloads_delay_neither_another_tenant_nor_cache_hits(tmp_path):
    flag = "--fetcher-stall-timeout=1h"
    async with Web() as web, FakeMaster() as master, running_agent(master, tmp_path / "a", flag):
        web.files = {"/slow": b"xx", "/quick": b"x"}
        web.stalls_after["/slow"] = 1
        slow, quick = URI(value=web.uri("/slow")), URI(value=web.uri("/quick"), cache=True)
        master.run(task("first", GREEDY, "true", quick))
        await master.status("first", pb.TASK_FINISHED)
        master.run(*(task(f"slow{n}", GREEDY, "true", slow) for n in range(MAX_CONCURRENT + 1)))
        await eventually(lambda: web.requests.count("/slow") == MAX_CONCURRENT)
        master.run(task("other", MODEST, "true", quick), task("hit", GREEDY, "true", quick))
        await master.status("other", pb.TASK_FINISHED)
        await master.status("hit", pb.TASK_FINISHED)


@pytest.mark.parametrize(
    ("script", "problem"),
    [
        ("cat /dev/zero > f", "nearly full"),
        pytest.param("exec 3> f; rm f; cat /dev/zero >&3", "nearly full", marks=extended),
        pytest.param(
            "seq 21000 | xargs touch 2> /dev/null",
            "out of inodes",
            marks=extended,
        ),
        pytest.param("download", "nearly full", marks=extended),
    ],
)
async def test_task_without_disk_is_evicted_when_it_fills_the_disk(tmp_path, disk, script, problem):
    flags = (*ENFORCED, *QUICK, "--health-min-free-disk=8MB")
    async with (
        Web() as web,
        FakeMaster() as master,
        running_agent(master, tmp_path / "agent", *flags, wrapper=disk.prefix),
    ):
        web.files["/huge"], web.stalls_after["/huge"] = bytes(30 << 20), 26 << 20
        service = task("service", MODEST, "head -c 1000000 /dev/zero > f; sleep 600")
        master.run(task("result", MODEST, "echo 42"), service)
        await master.status("result", pb.TASK_FINISHED)
        await master.status("service", pb.TASK_RUNNING)
        uris = [URI(value=web.uri("/huge"), cache=True)] if script == "download" else []
        master.run(task("hog", GREEDY, f"{script}; sleep 600", *uris))
        status = await master.status("hog", pb.TASK_FAILED)
        assert status.reason == pb.TaskStatus.REASON_CONTAINER_LIMITATION_DISK
        assert problem in status.message
        await eventually(
            lambda: (
                (x := os.statvfs(disk.path)).f_bfree > x.f_blocks / 2 and x.f_ffree > x.f_files / 2
            )
        )
        master.kill("service")
        await master.status("service", pb.TASK_KILLED)
        assert list(disk.path.glob("agents/A1/frameworks/*/executors/result/runs/latest/stdout"))


async def test_restarted_agent_collects_from_the_heaviest_tenant_until_there_is_room(
    tmp_path, disk
):
    def completed(name, user):
        path = disk.path / f"agents/old/frameworks/F/executors/{name}/runs/{name}"
        path.mkdir(parents=True)
        (path / "data").write_bytes(bytes(1 << 20))
        shutil.chown(path, user)
        return path

    result = completed("result", MODEST)
    array = [completed(f"array{n}", GREEDY) for n in range(29)]
    async with (
        FakeMaster() as master,
        running_agent(master, tmp_path / "agent", *QUICK, wrapper=disk.prefix),
    ):
        await eventually(lambda: shutil.disk_usage(disk.path).free > 3 << 20)
    assert result.exists()
    assert 24 <= sum(each.exists() for each in array) < 29
