"""Secrets and user isolation in Docker containers."""

import sys
from pathlib import Path

import pytest

from mesos_py.builders.secrets import secret_variable, secret_volume
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.docker_tasks import container_info, docker_task
from tests.kit.agent.dockerd import NEEDS
from tests.kit.agent.fake_master import eventually, running_agent
from tests.kit.agent.secure import framework_of, reachable_directory, run_executor
from tests.kit.security import SecureCluster

pytestmark = pytest.mark.needs(*NEEDS)


async def test_secrets_reach_a_docker_container_that_is_confined_to_its_user(
    master, dockerd, tmp_path
):
    master.framework.user = "nobody"
    container = container_info()
    container.volumes.extend([secret_volume("/run/key", "one"), secret_volume("key", "two")])
    script = (
        "cat /run/key $MESOS_SANDBOX/key; echo $PASSWORD; id -u; stat -c '%a %u' /run/key;"
        " grep NoNewPrivs /proc/self/status"
    )
    task = docker_task("t", script, container=container)
    task.command.environment.variables.append(secret_variable("PASSWORD", "three"))
    work_dir = tmp_path / "agent"
    async with running_agent(master, work_dir, *dockerd.flags, "--isolate-users") as agent:
        master.run(task)
        await master.status("t", pb.TASK_FINISHED)
        assert agent.output("t") == "onetwothree\n65534\n400 65534\nNoNewPrivs:\t1\n"
        assert (agent.sandbox("t") / "key").read_text() == ""
        [store] = tmp_path.rglob("secrets")
        assert list(store.iterdir()) == []
        await eventually(lambda: not dockerd.ids(agent_id="A1"))


def test_an_executor_in_a_docker_container_gets_its_token_and_the_ca(dockerd):
    container, repository = container_info(), str(Path(__file__).parents[3])
    # The image has no Python of its own.
    for path in {"/usr", sys.base_prefix, sys.prefix, repository}:
        container.volumes.add(host_path=path, container_path=path, mode=pb.Volume.RO)
    names = [each.removeprefix("--") for each in dockerd.flags[::2]]
    flags = dict(zip(names, dockerd.flags[1::2], strict=True))
    with reachable_directory() as directory, SecureCluster(directory) as cluster:
        cluster.start_agent(**flags)
        with framework_of(cluster, "admin", "nobody") as framework:
            prefix = "cd $MESOS_SANDBOX && grep -q CERTIFICATE $LIBPROCESS_SSL_CA_FILE &&"
            options = {"container": container, "env": {"PYTHONPATH": repository}, "mem": 200}
            run_executor(framework, "ex", prefix, **options)
            assert dockerd.inspect(executor_id="ex")["Config"]["User"] == "65534:65534"
