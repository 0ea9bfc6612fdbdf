"""PRUNE_IMAGES on an agent that runs images."""

import http.client
import json
from contextlib import closing
from functools import partial

import pytest

from mesos_py import image_container
from mesos_py.model.task_states import TASK_RUNNING
from tests.kit.images import NEEDS, image_host
from tests.kit.waiting import until

pytestmark = [pytest.mark.needs(*NEEDS), pytest.mark.extended]


def prune_on(host, *names):
    images = [{"type": "DOCKER", "docker": {"name": name}} for name in names]
    body = json.dumps({"type": "PRUNE_IMAGES", "prune_images": {"excluded_images": images}})
    port = host.cluster.agent_row("a").agent_info.http_port
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as agent:
        agent.request("POST", "/api/v1", body, {"Content-Type": "application/json"})
        status = agent.getresponse().status
    return status, len(list(host.agent.work_dir.glob("images/sha256/*")))


def test_prune_needs_its_permission(tmp_path):
    acls = {"prune_images": [{"principals": {"type": "ANY"}, "images": {"type": "NONE"}}]}
    with image_host(tmp_path, acls=json.dumps(acls | {"permissive": True})) as host:
        host.output("true")
        assert prune_on(host) == (403, 1)


def test_prune_keeps_excluded_images_and_those_of_recovered_containers(tmp_path):
    with image_host(tmp_path, tasks_on_exit="keep") as host:
        prune = partial(prune_on, host)
        unused = host.registry.push("unused", files={"a": "1"})
        host.output("true", image_container(unused))
        host.assert_clean()
        task = host.launch("sleep 600")
        host.framework.status(task, TASK_RUNNING)
        host.agent.kill()
        host.agent.start()
        assert prune("") == prune("Not a name") == (400, 2)
        assert prune(unused) == (200, 2)
        assert prune() == (200, 1)
        host.framework.driver.kill_task(task)
        until(lambda: prune() == (200, 0))
