"""Turning security on and off while tasks run, as in docs/reference/security/rollout.md."""

import getpass
import socket
import sys

import pytest

from mesos_py.builders.tasks import custom_executor, executor_task
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, TASK_RUNNING
from mesos_py.operator import OperatorClient
from mesos_py.security.authority import Authority
from mesos_py.security.authorization import grants
from mesos_py.security.identity import Identity
from tests.kit import echo_executor
from tests.kit.cluster import LOOPBACK, Cluster, Daemon
from tests.kit.framework import Framework, pid_of
from tests.kit.transports import OVER_HTTP
from tests.kit.waiting import gone, until
from tests.kit.zookeeper import NEEDS, Ensemble


def start_executor(framework, name, env=None):
    """Launch the task `name` in a new custom executor, and return the executor's PID."""
    command = [sys.executable, echo_executor.__file__]
    executor = custom_executor(name, command, cpus=0.1, mem=32, env=env)
    offer = framework.offer(has="cpus:1")
    task = executor_task(name, name, offer, executor, data=b"run", cpus=0.1, mem=32)
    framework.driver.launch_tasks(offer, task, filters=0)
    return int(framework.status(name, TASK_RUNNING).data)


def restart(daemon, **flags):
    """Restart a daemon with other flags. None removes a flag."""
    assert daemon.stop() == 0
    daemon.flags = {k: str(v) for k, v in (daemon.flags | flags).items() if v is not None}
    daemon.start()


def assert_tasks_run(framework, pids, agent_id):
    framework.driver.reconcile_tasks([])
    for name, pid in pids.items():
        assert framework.status(name, TASK_RUNNING).agent_id.value == agent_id
        assert not gone(pid)
        assert framework.states(name) == ["RUNNING"]


def assert_executor_responds(framework, name, agent_id):
    count = len(framework.all("message"))

    def answered():
        # Messages are dropped until the executor has reconnected.
        framework.driver.send_framework_message(name, agent_id, b"ping")
        return len(framework.all("message")) > count

    until(answered)


@pytest.fixture
def cluster(tmp_path):
    with socket.create_server((LOOPBACK, 0)) as free:
        http_port = free.getsockname()[1]
    with Cluster(tmp_path) as made:
        agent = made.start_agent(
            "a", tasks_on_exit="keep", registration_backoff="100ms", http_port=str(http_port)
        )
        agent.flags["port"] = str(agent.port)
        yield made


def test_security_can_be_turned_on_and_off_while_tasks_run(cluster, tmp_path):
    (agent,) = cluster.agents
    agent_id = cluster.agent_id("a")

    def scheduler(principal=None):
        directory = principal and authority.directory / principal
        identity = Identity.from_directory(directory) if directory else Identity()
        return Framework(cluster.address, framework_id=first.id, driver={"identity": identity})

    with Framework(cluster.address, partition_aware=False) as first:
        pids = {"command": pid_of(first.run("exec sleep 600", task_id="command"))}
        pids["before"] = start_executor(first, "before")
        pids["http"] = start_executor(first, "http", OVER_HTTP)

        authority = Authority.create(tmp_path / "security", [LOOPBACK])
        authority.issue_daemon("agent", "a", ["a"])
        authority.grant("a", grants.AGENT)
        for name in ("carol", "dave"):
            authority.issue_certificate(name)
            authority.grant(name, grants.user_grants(name, ["*"], [getpass.getuser()]))

        master_dir = authority.directory / "master"
        restart(cluster.master, security_dir=master_dir, agent_reregister_timeout="1h")
        restart(agent, security_dir=authority.directory / "a", tls_allow_plaintext="loopback")
        first.end(failover=True)
        assert {state for name in pids for state in first.states(name)} <= {"STARTING", "RUNNING"}

    with scheduler("carol") as secure:
        assert_tasks_run(secure, pids, agent_id)
        for name in ("before", "http"):
            assert_executor_responds(secure, name, agent_id)
        pids["during"] = start_executor(secure, "during")

        # The first login has become the owner.
        other = scheduler("dave")
        other.driver.start()
        assert "another principal owns this ID" in other.failure().message

        admin = Identity.from_directory(authority.directory / "admin")
        with OperatorClient(cluster.address, identity=admin) as operator:
            assert {each.task_id.value for each in operator.tasks()} == pids.keys()

        restart(cluster.master, security_dir=None)
        restart(agent, security_dir=None, tls_allow_plaintext=None)
        secure.end(failover=True)

    with scheduler() as unsecured:
        assert_tasks_run(unsecured, pids, agent_id)
        for name in ("before", "http", "during"):
            assert_executor_responds(unsecured, name, agent_id)
        unsecured.status(unsecured.launch("true"), TASK_FINISHED)
        for name in pids:
            unsecured.driver.kill_task(name)
            unsecured.status(name, TASK_KILLED)


@pytest.mark.extended
@pytest.mark.needs(*NEEDS)
def test_tasks_survive_moving_two_masters_to_zookeeper_with_tls(tmp_path):
    authority = Authority.create(tmp_path / "security", [LOOPBACK])
    agent_dir = authority.issue_daemon("agent", "a", ["a"])
    authority.grant("a", grants.AGENT)
    identity = authority.issue_certificate("zookeeper", [LOOPBACK])
    with Ensemble(tmp_path / "zookeeper", identity=identity) as zookeeper:
        plain, tls = zookeeper.url("/mesos"), zookeeper.tls_url("/mesos")
        (tmp_path / "daemons").mkdir()
        with Cluster(tmp_path / "daemons", zk=plain) as cluster, Framework(plain) as first:
            standby = Daemon("master", "standby", cluster.directory, {"zk": plain})
            cluster.masters.append(standby.start())
            agent = cluster.start_agent("a", master=plain, tasks_on_exit="keep")
            running = first.run("exec sleep 600", task_id="command")

            for master in (standby, cluster.master):
                url = zookeeper.tls_url("/mesos", "masters:secret")
                restart(master, zk=url, security_dir=authority.directory / "master")
            restart(agent, master=tls, security_dir=agent_dir)
            first.end(failover=True)

            admin = Identity.from_directory(authority.directory / "admin")
            with Framework(tls, framework_id=first.id, driver={"identity": admin}) as secure:
                assert_tasks_run(secure, {"command": pid_of(running)}, running.agent_id.value)
