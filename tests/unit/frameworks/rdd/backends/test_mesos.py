"""The parts of the backend that need no cluster."""

from __future__ import annotations

import socket

import psutil
import pytest

from frameworks.rdd.backends.mesos import MesosBackend, pool_options
from frameworks.rdd.protocol.messages import Hello
from mesos_py import AgentID, Offer, PortInUse, Resources
from mesos_py.pools.core.executor_pool import LaunchExecutor


def test_rdd_backend_stop_does_not_wait_for_an_unknown_executor_that_registered():
    """Guard against `stop` waiting ten seconds for that executor."""
    backend = MesosBackend("127.0.0.1:1", {"spark.mesos.role": "*"})
    hello = Hello("gone-1", "h", 1, "h:1", (3, 11, 0))
    assert backend.joined(hello) == ""
    backend._join(hello)
    assert backend._all_exited.is_set()
    backend.stop()


@pytest.mark.parametrize("image", ["", "registry/rdd:1"])
def test_executor_command_uses_the_configured_python_with_or_without_an_image(image):
    """Guard against passing Python as an argument to the image's own entrypoint."""
    conf = {
        "spark.mesos.executor.docker.image": image,
        "spark.pyspark.python": "/opt/python",
        "spark.driver.host": "127.0.0.1",
    }
    offer = Offer(agent_id=AgentID(value="a"), hostname="h")
    task = MesosBackend("127.0.0.1:1", conf)._task(
        LaunchExecutor("rdd-1", offer, Resources.of(cpus=1))
    )
    command, docker = task.command, task.container.docker
    # Build argv as agents do; without a container, the value is also the program.
    words = [command.value, *list(command.arguments)[0 if image else 1 :]]
    assert not command.shell
    assert docker.image == image
    if image:
        assert [(each.key, each.value) for each in docker.parameters] == [
            ("entrypoint", "/opt/python")
        ]
        words.insert(0, "/opt/python")
    assert words == ["/opt/python", "-P", "-m", "frameworks.rdd.executor"]


def test_executor_task_is_preemptible():
    backend = MesosBackend("127.0.0.1:1", {"spark.driver.host": "127.0.0.1"})
    offer = Offer(agent_id=AgentID(value="a"), hostname="h")
    task = backend._task(LaunchExecutor("rdd-1", offer, Resources.of(cpus=1)))
    assert (task.HasField("revocation_cost"), task.revocation_cost) == (True, 0)


@pytest.mark.parametrize(
    ("more", "bounds"),
    [
        ({}, (3, 3)),
        ({"spark.dynamicAllocation.enabled": "true"}, (3, 10_000)),
        ({"spark.cores.max": "2"}, (2, 2)),
    ],
)
def test_executor_instances_sets_the_pool_size_bounds(more, bounds):
    rules = pool_options({"spark.executor.instances": "3", **more})
    assert (rules.min_size, rules.max_size) == bounds


@pytest.mark.parametrize(
    ("hostname", "ip"), [("127.50.0.1", "127.0.0.1"), ("127.0.0.1", "0.0.0.0")]
)
def test_the_driver_listens_on_loopback_only_for_agents_of_mesos_py_local(hostname, ip):
    backend = MesosBackend("127.0.0.1:1", {})
    try:
        port = int(backend._address_for(hostname).removeprefix("127.0.0.1:"))
        (bound,) = (
            each.laddr.ip for each in psutil.Process().net_connections() if each.laddr.port == port
        )
        assert {"::": "0.0.0.0"}.get(bound, bound.removeprefix("::ffff:")) == ip
    finally:
        backend.stop()


def test_a_driver_port_in_use_is_reported_at_start():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        backend = MesosBackend("127.0.0.1:1", {"spark.driver.port": str(taken.getsockname()[1])})
        with pytest.raises(PortInUse):
            backend.start(None)
