"""Containers on runc across kills, crashes and restarts, and beside other agent features."""

import socket
import sys
from pathlib import Path

import psutil
import pytest

from mesos_py import (
    Resources,
    custom_executor,
    docker_container,
    executor_task,
    health_command,
    health_tcp,
    image_container,
)
from mesos_py.model.task_states import TASK_FAILED, TASK_FINISHED, TASK_KILLED, TASK_RUNNING
from mesos_py.v1 import types_pb2 as pb
from tests.kit import echo_executor
from tests.kit.cluster import Cluster
from tests.kit.images import FLAGS, NEEDS, image_host
from tests.kit.local import LIMIT_S
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)

WAIT = "until [ -e /done ]; do sleep 0.2; done; exit 7"


def warden_of(host):
    children = psutil.Process(host.agent.process.pid).children()
    return next(each for each in children if "agent.containers.warden" in each.cmdline())


def test_restarted_agent_keeps_the_container_and_removes_stale_bundles(tmp_path):
    with image_host(tmp_path, tasks_on_exit="keep") as host:
        check = health_command("cp /shared/done /", delay_s=0, interval_s=0.3, grace_s=600)
        container = docker_container(host.image, volumes=[f"{host.shared}:/shared"])
        task = host.launch(WAIT, container, health=check)
        host.framework.status(task, TASK_RUNNING)
        host.agent.kill()
        (host.agent.work_dir / "bundles/stale/upper").mkdir(parents=True)
        host.agent.start()
        (host.shared / "done").touch()
        assert "status 7" in host.framework.status(task, TASK_FAILED).message


@pytest.mark.extended
@pytest.mark.parametrize("agent_dies", [False, True])
def test_container_can_be_killed_after_the_warden_dies(tmp_path, agent_dies):
    with image_host(tmp_path, tasks_on_exit="keep") as host:
        task = host.launch("trap '' TERM; echo up; sleep 600", kill_grace_s=0.1)
        host.framework.status(task, TASK_RUNNING)
        warden = warden_of(host)
        if agent_dies:
            host.agent.kill()
        warden.kill()
        if agent_dies:
            host.agent.start()
        assert host.output("echo next") == "next\n"
        host.framework.driver.kill_task(task)
        host.framework.status(task, TASK_KILLED)
        assert not host.processes()


@pytest.mark.extended
def test_agent_needs_the_provider_to_recover_but_not_to_clean_up(tmp_path):
    with image_host(tmp_path, tasks_on_exit="keep") as host:
        host.framework.status(host.launch(WAIT), TASK_RUNNING)
        host.agent.kill()
        del host.agent.flags["image_providers"]
        assert host.agent.launch().wait() == 2
        assert "containers with images from a previous run" in host.agent.tail()
        assert host.processes()
        host.agent.flags["recover"] = "cleanup"
        assert host.agent.launch().wait() == 0


@pytest.mark.extended
def test_kill_cancels_a_pull_that_hangs(tmp_path):
    with image_host(tmp_path) as host, socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(LIMIT_S)
        task = host.launch("true", image_container(f"127.0.0.1:{silent.getsockname()[1]}/app"))
        with silent.accept()[0]:
            host.framework.driver.kill_task(task)
            assert (
                host.framework.status(task, TASK_KILLED).message == "Killed before it was started"
            )


@pytest.mark.extended
def test_kills_during_startup_leave_no_process(tmp_path):
    with image_host(tmp_path) as host:
        host.output("true")
        host.framework.revive()
        offer, container = host.framework.gather("cpus:16"), image_container(host.image)
        tasks = [host.framework.task(WAIT, offer, container=container) for _ in range(40)]
        host.framework.driver.launch_tasks(offer, tasks)
        host.framework.status(tasks[0].task_id.value, TASK_RUNNING)
        for task in tasks:
            host.framework.driver.kill_task(task.task_id.value)
        for task in tasks:
            host.framework.status(task.task_id.value, TASK_KILLED)
        until(lambda: not warden_of(host).children())


@pytest.mark.extended
def test_hundred_simultaneous_launches_pull_once(tmp_path):
    with image_host(tmp_path) as host:
        host.framework.revive()
        offer, container = host.framework.gather("cpus:16"), image_container(host.image)
        tasks = [host.framework.task("true", offer, container=container) for _ in range(100)]
        host.framework.driver.launch_tasks(offer, tasks)
        for task in tasks:
            host.framework.status(task.task_id.value, TASK_FINISHED)
        assert {host.read(task.task_id.value, "stderr") for task in tasks} == {""}
        assert host.registry.blob_gets == 2  # the configuration and one layer


@pytest.mark.extended
def test_starts_queued_when_the_agent_dies_are_returned(tmp_path):
    with image_host(tmp_path, tasks_on_exit="keep") as host:
        warden = warden_of(host)
        warden.suspend()
        tasks = [host.launch("true") for _ in range(3)]
        until(lambda: len(list(host.agent.work_dir.glob("bundles/*/config.json"))) == 3)
        host.agent.kill()
        warden.resume()
        host.agent.start()
        for task in tasks:
            assert "agent restarted" in host.framework.status(task, pb.TASK_DROPPED).message


@pytest.mark.extended
def test_missing_runtime_stops_the_agent_with_the_package_name(tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.agent("a", **FLAGS, image_runtime="absent-runc").launch()
        assert agent.wait() == 1
        assert "'absent-runc': is not installed; install the package runc" in agent.tail()


@pytest.mark.extended
def test_bridged_container_has_its_own_address_name_and_checks(here, tmp_path):
    with image_host(tmp_path, isolation="network") as host:
        container = docker_container(
            host.image, network="bridge", ports={80: 21000}, hostname="web"
        )
        task = host.launch(
            "echo $(hostname) $(hostname -i) $MESOS_CONTAINER_IP; httpd -f",
            container,
            resources=Resources.parse("ports:[21000-21000]"),
            health=health_tcp(80, delay_s=0, interval_s=0.2, grace_s=600),
        )
        host.framework.status(task, TASK_RUNNING, lambda status: status.healthy)
        assert host.read(task) == "web 127.0.1.1 10.213.0.2\n"
        assert b"10.213.0.2/" in host.cluster.cli("exec", task, "ip address").out


@pytest.mark.extended
def test_custom_executor_in_an_image_reconnects_after_a_restart(tmp_path):
    checkout = Path(echo_executor.__file__).parents[2]
    paths = {"/usr", "/lib", "/lib64", str(checkout), sys.prefix, sys.base_prefix}
    paths = sorted(each for each in paths if Path(each).exists())
    with image_host(tmp_path, tasks_on_exit="keep", image_host_paths=",".join(paths)) as host:
        container = image_container(host.image, volumes=[f"{each}:{each}:ro" for each in paths])
        executor = custom_executor(
            "e", [sys.executable, echo_executor.__file__], container=container
        )
        host.framework.revive()
        offer = host.framework.offer()
        task = executor_task("t", "t", offer, executor, data=b"run", cpus=0.1)
        host.framework.driver.launch_tasks(offer, task)
        host.framework.status("t", TASK_RUNNING)
        host.agent.kill()
        host.agent.start()
        host.framework.driver.kill_task("t")
        assert host.framework.status("t", TASK_KILLED).message.startswith("grace")
