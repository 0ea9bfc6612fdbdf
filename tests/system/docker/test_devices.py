"""Devices in the containers of a dockerd that does not read the agent's CDI files."""

import pytest

from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import with_gpus
from tests.kit.agent.docker_tasks import container_info, docker_task
from tests.kit.agent.dockerd import NEEDS
from tests.kit.agent.fake_master import eventually, running_agent
from tests.kit.devices import FakeDevices, Probe, parse_probe

pytestmark = [pytest.mark.needs(*NEEDS), pytest.mark.extended]


async def test_docker_tasks_get_only_their_devices_and_the_driver(master, dockerd, tmp_path):
    gpus = FakeDevices(tmp_path / "gpus", 2)
    # The host's nodes are mounted, so only the cgroup keeps a task from opening them.
    container = container_info(parameters=[{"key": "env", "value": "NVIDIA_VISIBLE_DEVICES=all"}])
    directory = str(gpus.directory)
    container.volumes.add(host_path=directory, container_path=directory, mode=pb.Volume.RO)
    script = f"{gpus.probe}; cat /opt/fake-gpus/libfake.so; true"
    counts = {"a": 1, "b": 1, "cpu": 0}
    async with running_agent(master, tmp_path / "agent", *dockerd.flags, *gpus.flags) as agent:
        master.run(
            *(
                with_gpus(docker_task(name, script, container=container), n)
                for name, n in counts.items()
            )
        )
        for name in counts:
            await master.status(name, pb.TASK_FINISHED)
        assert [parse_probe(agent.output(name)) for name in counts] == [
            Probe((0,), "0", "void", gpus.names[0]),
            Probe((1,), "0", "void", gpus.names[1]),
            Probe((), "", "void", ""),
        ]
        assert ["fake driver" in agent.output(name) for name in counts] == [True, True, False]
        await eventually(lambda: not dockerd.ids(agent_id="A1"))
