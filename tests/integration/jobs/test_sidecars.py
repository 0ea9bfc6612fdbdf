"""Set-up steps and sidecars that run as host processes."""

import pytest

from mesos_py.builders.tasks import command_info
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import eventually
from tests.kit.agent.pauses import BUSY, pausing_host
from tests.kit.sidecars import SidecarContract
from tests.kit.stopping import stopping_host


@pytest.fixture
def host(tmp_path):
    with stopping_host(tmp_path, {}, {}) as made:
        yield made


class TestHostProcesses(SidecarContract):
    pass


@pytest.mark.extended
async def test_pause_freezes_the_sidecars_too(tmp_path):
    async with pausing_host(tmp_path) as host:
        await host.start()
        sidecar = pb.TaskProcess(name="busy", command=command_info(BUSY))
        host.master.run(command("t", "sleep 1000", sidecars=[sidecar]))
        await host.master.status("t", pb.TASK_RUNNING)
        await eventually(lambda: all(host.counts()))

        await host.pause()
        await host.assert_frozen()
        await host.pause(0)
        await host.until_busy()
