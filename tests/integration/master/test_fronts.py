"""The grpcio server (`--front grpc`), and switching between it and the default."""

from mesos_py.model.task_states import TASK_KILLED, TASK_RUNNING
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework


def test_task_survives_switching_between_the_grpcio_and_built_in_servers(tmp_path):
    with Cluster(tmp_path, front="grpc") as cluster:
        cluster.start_agent("a")
        with Framework(cluster.address) as framework:
            task_id = framework.launch("sleep 600")
            framework.status(task_id, TASK_RUNNING)
            for count, front in enumerate(("lean", "grpc"), start=1):
                cluster.master.flags["front"] = front
                cluster.restart_master()
                framework.wait_for("reregistered", count=count)
                cluster.wait_for_agent("a", "connected")
            framework.driver.kill_task(task_id)
            assert framework.status(task_id, TASK_KILLED).task_id.value == task_id
