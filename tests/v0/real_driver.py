"""Scenarios with the real Mesos 1.11 scheduler driver. See docs/reference/v0-protocol.md.

The file name keeps pytest from collecting them unless it is given this path.
"""

import json
import socket

import pytest

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.cluster import Cluster
from tests.kit.masters import Masters
from tests.kit.security import SecureCluster
from tests.v0.driver import PYTHON, Credential, Driver

pytestmark = pytest.mark.needs(PYTHON, "cc", "nm", "root")

SECRETS = json.dumps({"credentials": [{"principal": "alice", "secret": "s3cret"}]})
ALICE = Credential("alice", "s3cret")
TASK = pb.TaskID(value="t")


@pytest.fixture
def port() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return str(probe.getsockname()[1])


@pytest.fixture
def master(port) -> str:
    return f"127.0.0.1:{port}"


@pytest.fixture
def secrets(tmp_path) -> str:
    path = tmp_path / "credentials.json"
    path.write_text(SECRETS)
    return str(path)


@pytest.fixture
def cluster(tmp_path, port):
    with Cluster(tmp_path, http_port=port) as started:
        started.start_agent("a")
        yield started


def frameworks(cluster):
    return cluster.operator.frameworks().frameworks


def test_driver_can_launch_reconcile_kill_and_tear_down(cluster, master):
    with Driver(master) as driver:
        framework_id = driver.registered().value
        offer = driver.launch("short", "true")
        assert (offer.url.address.ip, offer.url.path) == ("127.0.0.1", "/slave(1)")
        driver.status(pb.TASK_FINISHED)
        cluster.wait_for_history(framework_id)
        driver.launch("t")
        driver.status(pb.TASK_RUNNING)
        driver.call("reconcileTasks", [])
        assert driver.status(pb.TASK_RUNNING).reason == pb.TaskStatus.REASON_RECONCILIATION
        driver.call("killTask", TASK)
        driver.status(pb.TASK_KILLED)
        cluster.wait_for_history(framework_id, 2)
        driver.call("stop")
        cluster.wait_until(lambda: not frameworks(cluster))


def test_task_completes_only_after_explicit_acknowledgements(cluster, master):
    with Driver(master, implicit_acks=False) as driver:
        framework_id = driver.registered().value
        driver.launch("t", "true")
        states = []
        while pb.TASK_FINISHED not in states:
            (status,) = driver.wait("statusUpdate")
            states.append(status.state)
            assert len(status.uuid) == 16
            assert not cluster.history(framework_id)
            driver.call("acknowledgeStatusUpdate", status)
        assert states[0] == pb.TASK_STARTING
        cluster.wait_for_history(framework_id)


def test_decline_revive_suppress_and_update_framework_take_effect(cluster, master):
    multi_role = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)
    with Driver(master, roles=["a"], capabilities=[multi_role]) as driver:
        driver.registered()
        driver.call("declineOffer", driver.offer().id, pb.Filters(refuse_seconds=3600))
        cluster.wait_until(lambda: not cluster.used())
        driver.call("reviveOffers")
        offer = driver.offer()
        driver.call("suppressOffers")
        driver.call("declineOffer", offer.id, pb.Filters(refuse_seconds=0))
        cluster.wait_until(lambda: not cluster.used())
        driver.info.roles[:] = ["b"]
        driver.call("updateFramework", driver.info, [])
        assert driver.offer().allocation_info.role == "b"
        driver.info.user = "nobody"
        driver.call("updateFramework", driver.info, [])
        assert "framework_info.user" in driver.wait("error")[0]


def test_reserved_resources_are_offered_back_to_the_role(cluster, master):
    with Driver(master, role="web") as driver:
        driver.registered()
        (cpus,) = Resources.parse("cpus:1").to_proto()
        operation = pb.Offer.Operation(type=pb.Offer.Operation.RESERVE)
        reserved = operation.reserve.resources.add(role="web", reservation={})
        reserved.MergeFrom(cpus)
        driver.call("acceptOffers", [driver.offer().id], [operation], pb.Filters(refuse_seconds=0))
        while not (mine := [each for each in driver.offer().resources if each.role == "web"]):
            pass
        assert [(each.name, each.scalar.value) for each in mine] == [("cpus", 1)]


def test_driver_receives_executor_messages_and_executor_and_agent_loss(cluster, master):
    with Driver(master) as driver:
        driver.registered()
        agent_id = driver.launch("t", None).agent_id
        driver.status(pb.TASK_RUNNING)
        echo = pb.ExecutorID(value="echo")
        driver.call("sendFrameworkMessage", echo, agent_id, "abc")
        assert driver.wait("frameworkMessage") == [echo, agent_id, "cba"]
        driver.call("sendFrameworkMessage", echo, agent_id, "exit 3")
        assert driver.wait("executorLost") == [echo, agent_id, 3 << 8]
        cluster.agents[0].stop()
        assert driver.wait("offerRescinded")
        assert driver.wait("slaveLost") == [agent_id]


def test_new_driver_takes_over_the_framework_and_its_tasks(cluster, master):
    with Driver(master) as first:
        framework_id = first.registered()
        first.launch("t")
        first.status(pb.TASK_RUNNING)
        with Driver(master, id=framework_id) as second:
            assert second.registered() == framework_id
            assert first.wait("error") == ["Framework failed over"]
            assert second.offer()
        cluster.wait_until(lambda: not frameworks(cluster)[0].connected)
    with Driver(master, id=framework_id) as third:
        third.registered()
        third.call("killTask", TASK)
        third.status(pb.TASK_KILLED)
        cluster.operator.teardown(framework_id.value)
        assert third.wait("error") == ["Framework has been removed"]


def test_v0_driver_abort_releases_offers_and_a_later_stop_removes_the_framework(cluster, master):
    with Driver(master) as driver:
        driver.offer()
        driver.call("abort")
        cluster.wait_until(lambda: not cluster.used())
        assert len(frameworks(cluster)) == 1
        driver.call("stop")
        cluster.wait_until(lambda: not frameworks(cluster))


def test_new_driver_recovers_its_task_after_a_standalone_master_restart(cluster, master):
    with Driver(master) as driver:
        framework_id = driver.registered()
        driver.launch("t")
        driver.status(pb.TASK_RUNNING)
        cluster.restart_master()
        # Without ZooKeeper, the driver does not notice until it calls.
        driver.call("reconcileTasks", [])
        assert driver.wait("error")[0].startswith("Framework disconnected")
    with Driver(master, id=framework_id) as driver:
        driver.registered()
        driver.offer()
        driver.call("reconcileTasks", [])
        assert driver.status(pb.TASK_RUNNING).task_id == TASK
        cluster.master.stop()
        assert driver.wait("error") == ["Framework disconnected: the master is stopping"]


def test_driver_started_before_the_master_registers_and_loses_no_calls(tmp_path, port, master):
    # Such a driver sends each burst of messages on a new connection, which it closes at once.
    with Driver(master, failover_timeout=10) as driver, Cluster(tmp_path, http_port=port) as late:
        framework_id = driver.registered().value
        for number in range(200):
            driver.call("killTask", pb.TaskID(value=str(number)))
        assert len({driver.status(pb.TASK_LOST).task_id.value for _ in range(200)}) == 200
        assert [each.framework_info.id.value for each in frameworks(late)] == [framework_id]


@pytest.mark.needs("java")
def test_driver_reregisters_after_a_zookeeper_leader_change(tmp_path, secrets):
    with Masters(tmp_path, count=2, credentials=secrets) as masters:
        masters.start_agent("a")
        with Driver(masters.url, credential=ALICE, principal="alice") as driver:
            first = driver.wait("registered")[1]
            driver.launch("t")
            driver.status(pb.TASK_RUNNING)
            masters.leader().kill()
            driver.wait("disconnected")
            assert driver.wait("reregistered")[0].port != first.port
            driver.skipped.clear()
            driver.offer()
            driver.call("killTask", TASK)
            driver.status(pb.TASK_KILLED)


def test_master_accepts_only_valid_credentials_with_a_matching_principal(
    tmp_path, port, master, secrets
):
    with Cluster(tmp_path, http_port=port, credentials=secrets) as cluster:
        with Driver(master, credential=Credential("alice", "wrong")) as driver:
            assert driver.wait("error") == ["Master refused authentication"]
        with Driver(master) as driver:
            assert "is not authenticated" in driver.wait("error")[0]
        with Driver(master, credential=ALICE, principal="bob") as driver:
            assert "does not match the authenticated principal" in driver.wait("error")[0]
        with Driver(master, credential=ALICE) as driver:
            driver.registered()
            assert [each.framework_info.principal for each in frameworks(cluster)] == ["alice"]


def test_driver_with_credentials_gets_offers_from_a_master_without_authentication(cluster, master):
    with Driver(master, credential=ALICE) as driver:
        assert driver.offer()


def test_secure_cluster_refuses_a_plaintext_v0_driver(tmp_path, port, master):
    with SecureCluster(tmp_path, http_port=port) as cluster, Driver(master):
        cluster.wait_until(lambda: "v0 schedulers need --tls-allow-plaintext" in cluster.master.log)
        assert not frameworks(cluster)


def test_secure_master_without_a_credentials_file_refuses_the_login(tmp_path, port, master):
    cluster = SecureCluster(tmp_path, http_port=port, tls_allow_plaintext="loopback")
    with cluster, Driver(master, credential=ALICE) as driver:
        assert "has no --credentials file" in driver.wait("error")[0]


def test_secure_cluster_applies_acls_to_a_v0_driver(tmp_path, port, master, secrets):
    flags = {"http_port": port, "tls_allow_plaintext": "loopback", "credentials": secrets}
    with SecureCluster(tmp_path, **flags) as cluster:
        cluster.start_agent("a")
        with Driver(master, credential=ALICE) as driver:
            driver.launch("t")
            assert "is not authorized for run_tasks" in driver.status(pb.TASK_ERROR).message
        assert cluster.audit(action="subscribe", principal="alice", login="cram-md5")


def test_driver_advertising_another_address_still_gets_offers(cluster, master, monkeypatch):
    # Simulate a host whose name resolves to an address other than the one it connects from.
    monkeypatch.setenv("LIBPROCESS_ADVERTISE_IP", "127.0.1.1")
    with Driver(master) as driver:
        assert driver.offer()


def test_v0_driver_on_another_ip_registers_only_if_listed_in_v0_callback_networks(
    tmp_path, port, master
):
    with Cluster(tmp_path, http_port=port) as cluster:
        with Driver(master, ip="127.0.0.2"):
            cluster.wait_until(lambda: "--v0-callback-networks" in cluster.master.log)
        cluster.master.flags["v0_callback_networks"] = "127.0.0.2"
        cluster.restart_master()
        with Driver(master, ip="127.0.0.2") as driver:
            assert driver.registered().value
