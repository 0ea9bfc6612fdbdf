"""The behavior of a real agent toward a v0 executor."""

import getpass
import sys

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.cluster import Cluster
from tests.kit.v0 import fake_driver
from tests.kit.waiting import until

# Written from the sources of the executor driver, which exits if one of the variables is missing.
EXECUTOR = r"""
import os, socket
assert os.environ["MESOS_SLAVE_ID"] and os.environ["MESOS_DIRECTORY"]
assert os.environ["MESOS_CHECKPOINT"] == "0" or os.environ["MESOS_RECOVERY_TIMEOUT"]
agent, address = os.environ["MESOS_SLAVE_PID"].split("@")
ids = [os.environ[f"MESOS_{name}_ID"].encode() for name in ("FRAMEWORK", "EXECUTOR")]
body = b"".join(bytes([tag, len(i) + 2, 10, len(i)]) + i for tag, i in zip((10, 18), ids))
head = (
    f"POST /{agent}/mesos.internal.RegisterExecutorMessage HTTP/1.1\r\n"
    f"Libprocess-From: executor(1)@127.0.0.1:1\r\nContent-Length: {len(body)}\r\n\r\n"
)
socket.create_connection(address.split(":")).sendall(head.encode() + body)
"""


async def test_agent_logs_an_error_when_a_v0_executor_registers(tmp_path):
    with Cluster(tmp_path, http_port_file=str(tmp_path / "http")) as cluster:
        agent = cluster.start_agent("a")
        async with fake_driver(int((tmp_path / "http").read_text())) as driver:
            await driver.subscribe(user=getpass.getuser(), failover_timeout=0)
            offer = await driver.offer()
            command = {
                "shell": False,
                "value": sys.executable,
                "arguments": [sys.executable, "-c", EXECUTOR],
            }
            task = pb.TaskInfo(
                task_id={"value": "t"},
                agent_id=offer.agent_id,
                resources=Resources.parse("cpus:1;mem:128").to_proto(),
                executor={"executor_id": {"value": "old"}, "command": command},
            )
            launch = {"type": "LAUNCH", "launch": {"task_infos": [task]}}
            await driver.call("ACCEPT", accept={"offer_ids": [offer.id], "operations": [launch]})
            until(lambda: "v0 message rejected" in agent.log)
            assert f"executor 'old' of framework '{driver.framework_id}' uses the v0" in agent.log
