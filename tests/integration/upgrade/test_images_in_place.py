"""An agent that runs images on runc is upgraded in place, after its registry has gone."""

import psutil
import pytest

from mesos_py import TASK_RUNNING
from tests.compat import live
from tests.compat.upgrading import output_of, source_of, upgrade
from tests.kit.cluster import Cluster
from tests.kit.images import FLAGS, NEEDS, RESOURCES
from tests.kit.registry import Registry
from tests.kit.waiting import gone, until

pytestmark = pytest.mark.needs(*NEEDS)

PRIVATE = ("--registry-config", "config.json")


def test_running_container_and_cached_image_survive_an_upgrade(tmp_path, release):
    cluster = Cluster(tmp_path)
    live.use_python(cluster.master, release.python)
    current, cluster.mesos_py = cluster.mesos_py, (release.python, "-m", "mesos_py.cli")
    with cluster:
        agent = cluster.agent("a", RESOURCES, tasks_on_exit="keep", **FLAGS)
        live.use_python(agent, release.python).start()
        assert {source_of(daemon) for daemon in cluster.daemons} == {release.source}
        with Registry({"alice": "password"}) as registry:
            (tmp_path / "config.json").write_bytes(registry.credentials("alice"))
            busy, idle = (registry.push(name, files={"name": name}) for name in ("busy", "idle"))
            assert output_of(cluster, "run", "--image", idle, *PRIVATE, "cat /name") == "idle"
            script = "echo written > /file; until [ -e /done ]; do sleep 0.2; done; cat /name"
            job = output_of(cluster, "run", "--detach", "--image", busy, *PRIVATE, script).strip()
            until(lambda: [task for task in cluster.operator.tasks() if is_running(task)])
        (task,) = filter(is_running, cluster.operator.tasks())
        process = psutil.Process(task.statuses[-1].container_status.executor_pid)

        upgrade(cluster.master)
        cluster.wait_for_agent("a", "connected")
        upgrade(agent)
        cluster.mesos_py = current

        # No container uses this image, and the registry is down.
        assert output_of(cluster, "run", "--image", idle, *PRIVATE, "cat /name") == "idle"
        # The store still knows that the image was pulled with a login.
        anonymous = cluster.cli("run", "--image", idle, "--containerizer", "runc", "cat /name")
        assert (anonymous.code != 0, anonymous.out) == (True, b"")
        assert registry.address in anonymous.err

        assert process.is_running()
        assert not gone(process.pid)
        task_id = task.task_id.value
        until(lambda: output_of(cluster, "exec", task_id, "cat /file || true") == "written\n")
        # The container's exit may end this command before it reports its status.
        cluster.cli("exec", task_id, "touch /done")
        output_of(cluster, "job", "status", "--wait", job)
        assert output_of(cluster, "job", "logs", job) == "busy"
        until(lambda: not list(agent.work_dir.glob("bundles/*")))
        assert agent.stop() == 0


def is_running(task):
    return task.state == TASK_RUNNING
