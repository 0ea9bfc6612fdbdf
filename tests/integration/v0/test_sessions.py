"""v0 scheduler sessions, with a fake driver and a master in this process."""

import asyncio
import json
import random

import pytest

from master.api.libprocess import callbacks
from master.api.libprocess.service import DriverApi, Settings
from mesos_py.base.address import Address
from mesos_py.errors import NotLeader
from mesos_py.resources import Resources
from mesos_py.security.guard import Guard
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import libprocess_pb2 as v0
from mesos_py.v1 import types_pb2 as pb
from tests.kit.http.fuzz import damaged
from tests.kit.http.raw_http import TIMEOUT_S
from tests.kit.http.scheduler import serving, welcomed
from tests.kit.v0 import fake_driver, recorded_requests, request


def cluster_of(master):
    return master.term.shell.core.cluster


async def until(done) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while not done():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


def reconfigure(master, **settings) -> DriverApi:
    api = DriverApi(master.daemon._leader_state, Guard(), Settings(**settings))
    master.server.receive_messages(api.handle)
    return api


async def test_v0_driver_can_launch_acknowledge_reconcile_and_tear_down():
    async with serving() as master, fake_driver(master.port) as driver:
        agent = master.agent("a")
        framework_id = await driver.subscribe()
        offers = await driver.receive()
        assert offers.pids == [f"master@127.0.0.1:{master.port}"]
        assert {each.role for each in offers.offers[0].resources} == {"*"}
        task = pb.TaskInfo(task_id={"value": "t"}, agent_id=agent.info.id, command={"value": "x"})
        task.resources.extend(Resources.parse("cpus:4;mem:4096").to_proto())
        launch = {"type": "LAUNCH", "launch": {"task_infos": [task]}}
        accept = {"offer_ids": [offers.offers[0].id], "operations": [launch]}
        await driver.call("ACCEPT", accept=accept)

        uuid = agent.report(framework_id, "t", pb.TASK_STARTING)
        update = (await driver.receive()).update
        assert (update.status.state, update.uuid) == (pb.TASK_STARTING, uuid)
        ack = {"agent_id": update.agent_id, "task_id": task.task_id, "uuid": uuid}
        await driver.call("ACKNOWLEDGE", acknowledge=ack)
        assert agent.take(agent_pb2.Event.ACKNOWLEDGE)[0].acknowledge.uuid == uuid
        await driver.call("RECONCILE", reconcile={})
        assert (await driver.event("UPDATE")).update.status.task_id.value == "t"

        ids = {"framework_id": {"value": framework_id}, "executor_id": {"value": "e"}}
        await driver.send(v0.FrameworkToExecutorMessage(agent_id=agent.info.id, data=b"hi", **ids))
        assert agent.take(agent_pb2.Event.EXECUTOR_MESSAGE)[0].executor_message.data == b"hi"
        await driver.call("TEARDOWN")
        assert framework_id in cluster_of(master).completed_frameworks


async def test_repeated_v0_subscribes_make_one_framework_and_keep_its_offers():
    async with serving() as master, fake_driver(master.port) as driver:
        master.agent("a")
        await asyncio.gather(*(driver.send_subscribe() for _ in range(3)))
        await until(lambda: cluster_of(master).offers)
        offers = set(cluster_of(master).offers)
        await driver.subscribe()
        assert list(cluster_of(master).frameworks) == [driver.framework_id]
        await driver.subscribe(force=True)
        assert (set(cluster_of(master).offers), driver.callbacks) == (offers, 1)


async def test_resubscribing_v0_driver_gets_new_offers_and_updates_its_framework_info():
    async with serving() as master, fake_driver(master.port) as driver:
        master.agent("a")
        await driver.subscribe(failover_timeout=0)
        old = await driver.offer()
        await driver.subscribe(failover_timeout=0, name="renamed")
        assert (await driver.event("RESCIND")).rescind.offer_id == old.id
        assert (await driver.offer()).id != old.id
        assert cluster_of(master).frameworks[driver.framework_id].info.name == "renamed"


async def test_second_v0_driver_takes_over_a_framework_only_with_force():
    async with serving() as master, fake_driver(master.port) as first:
        framework_id = await first.subscribe()
        async with fake_driver(master.port, framework_id) as second:
            await second.send_subscribe()
            assert await second.error() == "Framework failed over"
            assert await first.call("REVIVE") == (202, "")
            await second.subscribe(force=True)
            assert await first.error() == "Framework failed over"
            # The replaced driver aborts, and its scheduler may stop it.
            await first.send(v0.DeactivateFrameworkMessage(framework_id={"value": framework_id}))
            assert (await first.call("TEARDOWN"))[0] == 403
            assert not cluster_of(master).frameworks[framework_id].suppressed


async def test_http_scheduler_can_take_over_from_a_v0_driver():
    async with serving() as master, fake_driver(master.port) as driver, master.client() as client:
        async with client.subscribed(id={"value": await driver.subscribe()}) as stream:
            await welcomed(stream)
            assert await driver.error() == "Framework failed over"


async def test_broken_v0_driver_connection_starts_the_failover_timeout():
    async with serving() as master, fake_driver(master.port) as driver:
        framework = cluster_of(master).frameworks[await driver.subscribe()]
        driver.disconnect()
        assert (await driver.error()).startswith("Framework disconnected")
        assert framework.link is None
        await driver.subscribe(failover_timeout=0)
        driver.disconnect()
        assert await driver.error() == "Framework has been removed"


async def test_teardown_sent_just_before_a_disconnect_is_still_applied():
    async with serving() as master:
        async with fake_driver(master.port) as driver:
            await driver.subscribe()
            calls = [driver.make_call(kind) for kind in ("SUPPRESS", "REVIVE", "TEARDOWN")]
            await driver.post(b"".join(map(driver.encode, calls)), wait=False)
        await master.gone()
        assert not cluster_of(master).frameworks


async def test_v0_framework_deactivation_returns_offers_and_allows_teardown():
    async with serving() as master, fake_driver(master.port) as driver:
        master.agent("a")
        framework = cluster_of(master).frameworks[await driver.subscribe(failover_timeout=0)]
        await driver.offer()
        await driver.send(v0.DeactivateFrameworkMessage(framework_id=framework.info.id))
        assert (framework.suppressed, len(framework.offers)) == ({"*"}, 0)
        assert await driver.call("TEARDOWN") == (202, "")
        assert not cluster_of(master).frameworks


async def test_standalone_master_aborts_v0_drivers_when_it_stops_or_restarts():
    async with serving() as master, fake_driver(master.port, "of-an-earlier-run") as driver:
        await driver.call("REVIVE")
        assert "restart the scheduler with its framework ID" in await driver.error()
        await driver.subscribe(force=True)
        await master.daemon.stop()
        assert await driver.error() == "Framework disconnected: the master is stopping"


async def test_master_with_zookeeper_returns_503_instead_of_aborting_v0_drivers(caplog):
    async with serving() as master, fake_driver(master.port, "of-an-earlier-term") as driver:
        api = reconfigure(master, standalone=False)
        assert (await driver.call("REVIVE"))[0] == 503
        await driver.subscribe()
        state = master.daemon._leader_state
        state.end()
        state.detected = Address("127.0.0.2", 5060)
        master.term.end(NotLeader(None))
        assert (await driver.send_subscribe())[0] == 503
        assert "this master is not the leader" in caplog.text
        await api.close()
        await asyncio.gather(*driver.tasks)
        assert driver.callbacks == 1
        assert driver._received.empty()


async def test_v0_driver_can_subscribe_to_a_master_advertising_a_wildcard_address():
    async with serving() as master, fake_driver(master.port) as driver:
        info = cluster_of(master).info
        info.address.ip, info.pid = "0.0.0.0", f"master@0.0.0.0:{master.port}"
        assert await driver.subscribe()


async def test_v0_driver_exceeding_the_rate_limit_gets_an_error():
    limits = json.dumps({"aggregate_default_qps": 0.001, "aggregate_default_capacity": 1})
    async with serving(rate_limits=limits) as master, fake_driver(master.port) as driver:
        await driver.subscribe()
        for _ in range(3):
            await driver.call("REVIVE")
        assert "exceeded the rate limit" in await driver.error()


async def test_v0_driver_is_disconnected_when_its_event_queue_overflows():
    async with serving(max_peer_queue_bytes=2048) as master, fake_driver(master.port) as driver:
        await driver.subscribe()
        tasks = [{"task_id": {"value": str(number)}} for number in range(100)]
        await driver.call("RECONCILE", reconcile={"tasks": tasks})
        assert "the peer reads too slowly" in await driver.error()


async def test_v0_subscribe_is_refused_beyond_session_and_pending_connection_limits(monkeypatch):
    async with serving() as master:
        api = reconfigure(master, max_sessions=1)
        async with fake_driver(master.port) as first, fake_driver(master.port) as second:
            with monkeypatch.context() as patch:
                patch.setattr(callbacks, "MAX_PENDING_PER_SOURCE", 0)
                assert "too many connections to drivers" in (await first.send_subscribe())[1]
            await first.subscribe()
            assert "--http-max-connections" in (await second.send_subscribe())[1]
            assert second.callbacks == 0
        await api.close()


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("RegisterFrameworkMessage", "is from a driver that is too old"),
        ("RegisterSlaveMessage", "is from an Apache Mesos agent"),
        ("LaunchTasksMessage", "is not a supported v0 message"),
    ],
)
async def test_unsupported_v0_messages_are_logged(name, why, caplog):
    async with serving() as master, fake_driver(master.port) as driver:
        assert (await driver.post(request(driver.pid, f"mesos.internal.{name}", b"")))[0] == 400
        assert f"'mesos.internal.{name}': {why}" in caplog.text


async def test_damaged_v0_messages_cause_no_internal_error():
    rng = random.Random(0)
    async with serving() as master, fake_driver(master.port, "f") as driver:
        await driver.subscribe()
        for data in recorded_requests() * 10:
            name = data.split()[1].decode().removeprefix("/master/")
            body = data.partition(b"\r\n\r\n")[2].partition(b"\r\n")[2][: -len("\r\n0\r\n\r\n")]
            status, text = await driver.post(request(driver.pid, name, damaged(rng, body)))
            assert status in (202, 400, 403, 501), text
        assert master.term.shell.failures == 0
