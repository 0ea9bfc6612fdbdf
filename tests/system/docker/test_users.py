"""The account, home and files of a non-root user in a Docker container."""

import asyncio
import shutil
from pathlib import Path

import pytest

from mesos_py.builders.secrets import secret_volume
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.docker_tasks import container_info, docker_task
from tests.kit.agent.dockerd import NEEDS
from tests.kit.agent.fake_master import eventually, running_agent
from tests.kit.registry import layer

pytestmark = pytest.mark.needs(*NEEDS)

LINKED = {"etc/passwd": Path("../users"), "users": "app:x:7:7::/app:/bin/sh\n", "app/": ("", 0o777)}


@pytest.mark.parametrize(
    ("files", "change", "user", "expected"),
    [
        ({}, "USER 1234:99", "", "user1234 /mnt/mesos/sandbox"),
        (LINKED, "USER app", "", "app /app"),
        (LINKED, "ENV HOME=/", "daemon", "daemon /mnt/mesos/sandbox"),
    ],
)
async def test_user_has_a_name_a_home_and_its_files(
    master, dockerd, tmp_path, files, change, user, expected
):
    programs = {f"bin/{name}": Path("busybox") for name in ("sh", "cat", "id")}
    programs["bin/busybox"] = await asyncio.to_thread(Path(shutil.which("busybox")).read_bytes)
    data = layer({"bin/": "", "etc/": "", **programs, **files})
    dockerd.client.import_image_from_data(data, "users", "1", changes=[change])
    container = container_info(image="users:1")
    container.volumes.append(secret_volume("/run/key", "key"))
    script = "cd $MESOS_SANDBOX && cat /run/key >> passwd && : > new > ~/a && echo $(id -un) ~"
    task = docker_task("t", script, container=container)
    task.command.uris.add(value="/etc/passwd")
    task.command.user = user
    async with running_agent(master, tmp_path / "agent", *dockerd.flags) as agent:
        master.run(task)
        await master.status("t", pb.TASK_FINISHED)
        assert agent.output("t") == f"{expected}\n"
        await eventually(lambda: not dockerd.ids(agent_id="A1"))
