"""Election over real ZooKeeper servers."""

from __future__ import annotations

import asyncio
import json
import logging
import math
import shutil
import threading
import time
from collections.abc import AsyncGenerator, Iterator
from contextlib import AsyncExitStack, ExitStack
from typing import cast

import pytest
from kazoo.client import KazooClient
from kazoo.security import READ_ACL_UNSAFE, make_digest_acl

from mesos_py.base.address import Address
from mesos_py.election import Standing, parse_contender, parse_master
from mesos_py.election.search import ZooKeeperSearch
from mesos_py.election.zookeeper import layout
from mesos_py.election.zookeeper.detector import ZooKeeperDetector, find_leader
from mesos_py.election.zookeeper.url import parse_url
from mesos_py.errors import MasterUnreachable, Refused, Unavailable
from mesos_py.operator import OperatorClient
from tests.kit.cluster import Cluster, Daemon
from tests.kit.proxy import Proxy
from tests.kit.sdk.candidate import Candidate, info_of
from tests.kit.sdk.election import (
    LIMIT_S,
    ResponseDroppingProxy,
    candidates,
    contending,
    operator_of,
    until,
)
from tests.kit.waiting import until as until_so
from tests.kit.zookeeper import NEEDS, Ensemble

pytestmark = pytest.mark.needs(*NEEDS)

LEADING, DOUBTFUL, LOST = Standing.LEADING, Standing.DOUBTFUL, Standing.LOST
# Long enough for a busy machine and short enough to wait for. Sessions that must not expire get a
# longer timeout.
SESSION_S = 4.0


@pytest.fixture(scope="module")
def zk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ensemble]:
    """Provide one server, for tests that do not stop it."""
    with Ensemble(tmp_path_factory.mktemp("zk"), 1) as ensemble:
        yield ensemble


@pytest.fixture
def path(request: pytest.FixtureRequest) -> str:
    """Return an election path unique to the test."""
    return f"/{request.node.originalname}/mesos"


@pytest.fixture
def admin(zk: Ensemble) -> Iterator[KazooClient]:
    with operator_of(zk.hosts) as client:
        yield client


# ---- Who leads ------------------------------------------------------------------------------


async def test_exactly_one_of_three_election_contenders_leads_and_the_next_takes_over(
    zk, path, admin
) -> None:
    async with AsyncExitStack() as stack:
        three = [
            await stack.enter_async_context(contending(zk.url(path), port=port))
            for port in (5001, 5002, 5003)
        ]
        await until(lambda: any(each.leads for each in three))
        await until(lambda: admin.exists(path) and len(candidates(admin, path)) == 3)
        order = []
        while three:
            (leader,) = (each for each in three if each.leads)
            order.append(leader.port)
            assert leader.contender.certain_until_s() > time.monotonic()
            three.remove(leader)
            for other in three:
                assert other.contender.certain_until_s() == -math.inf
            await leader.contender.resign()
            assert leader.contender.certain_until_s() == -math.inf
            await until(lambda: any(each.leads for each in three) or not three)
    assert sorted(order) == [5001, 5002, 5003]


async def test_leader_detector_lists_the_valid_candidates(zk, path, admin) -> None:
    detector = parse_master(zk.url(path))
    async with AsyncExitStack() as stack:
        stack.push_async_callback(detector.close)
        with pytest.raises(Unavailable, match="has not started"):
            await detector.candidates()
        for port in (5001, 5002):
            await stack.enter_async_context(contending(zk.url(path), port=port))
        await until(lambda: admin.exists(path) and len(candidates(admin, path)) == 2)
        admin.create(f"{path}/json.info_", b"not JSON", sequence=True)
        admin.create(f"{path}/log_replicas")
        await detector.leader()
        found = await detector.candidates()
    assert sorted(map(str, found)) == ["127.0.0.1:5001", "127.0.0.1:5002"]
    assert sorted(str(each.http) for each in found) == ["here:5001", "here:5002"]


async def test_leader_znode_has_the_json_format_that_mesos_clients_read(zk, path, admin) -> None:
    async with contending(zk.url(path), port=5077) as leader:
        await leader.wait_for(LEADING)
        (name,) = admin.get_children(path)
        data, stat = admin.get(f"{path}/{name}")
    assert name == "json.info_0000000000"
    assert stat.ephemeralOwner != 0
    assert json.loads(data) == {
        "id": "master-5077",
        "ip": 0x0100007F,
        "port": 5077,
        "pid": "master@127.0.0.1:5077",
        "hostname": "here",
        "version": "1.2.3",
        "address": {"hostname": "here", "ip": "127.0.0.1", "port": 5077},
        "grpc_port": 5077,  # our extension; other ports are HTTP if enabled
        "capabilities": [{"type": name} for name in ("AGENT_UPDATE", "AGENT_DRAINING", "QUOTA_V2")],
    }


async def test_unrelated_znodes_under_the_election_path_are_ignored(zk, path, admin) -> None:
    for name in ("log_replicas", "info_0000000000", "json.info_x", "aaa"):
        admin.create(f"{path}/{name}", b"\x0a\x00", makepath=True)
    detector = parse_master(zk.url(path), session_timeout_s=SESSION_S)
    async with contending(zk.url(path), SESSION_S, port=5044) as leader:
        await leader.wait_for(LEADING)
        assert await detector.leader() == Address("127.0.0.1", 5044)
    await detector.close()


# ---- Certainty ------------------------------------------------------------------------------


async def test_partitioned_leaders_lease_ends_before_another_is_elected(zk, path) -> None:
    async with AsyncExitStack() as stack:
        proxy = stack.enter_context(Proxy(zk.hosts))
        url = f"zk://{proxy.address}{path}"
        first = await stack.enter_async_context(contending(url, SESSION_S))
        await first.wait_for(LEADING)
        second = await stack.enter_async_context(contending(zk.url(path)))
        proxy.block()
        await second.wait_for(LEADING)
        assert second.elected_s is not None
        assert first.certain_until_s < second.elected_s
        await first.wait_for(LOST)
        # Doubtful first, or lost at once if the machine stalled at that moment.
        assert first.observed_s[1] < second.elected_s
        assert first.standings in ([LEADING, DOUBTFUL, LOST], [LEADING, LOST])
        assert first.contender.certain_until_s() == -math.inf


@pytest.mark.parametrize("end", ["stop", "kill"])
async def test_paused_or_killed_leaders_lease_ends_before_the_next_is_elected(
    zk, path, end
) -> None:
    with Candidate(zk.url(path), 5001, SESSION_S) as first:
        await until(lambda: first.standings)
        async with contending(zk.url(path)) as second:
            if end == "stop":
                first.pause()
            else:
                first.process.kill()
            await second.wait_for(LEADING)
            assert second.elected_s is not None
            assert first.certain_until_s < second.elected_s
            if end == "stop":
                first.cont()
                await until(lambda: "lost" in first.standings)
                assert first.certain_until_s < second.elected_s
                assert second.leads


async def test_leader_keeps_leadership_after_reconnecting_in_the_same_session(
    zk, path, admin
) -> None:
    async with AsyncExitStack() as stack:
        proxy = stack.enter_context(Proxy(zk.hosts))
        url = f"zk://{proxy.address}{path}"
        first = await stack.enter_async_context(contending(url, 10.0))
        await first.wait_for(LEADING)
        names = admin.get_children(path)
        proxy.cut()
        await first.wait_for(DOUBTFUL)
        # The session is still alive, so no other contender can have been elected.
        assert first.contender.certain_until_s() > time.monotonic()
        proxy.restore()
        await first.wait_for(LEADING)
        assert first.standings == [LEADING, DOUBTFUL, LEADING]
        assert admin.get_children(path) == names


async def test_leader_keeps_leadership_across_a_zookeeper_restart(path, tmp_path) -> None:
    with Ensemble(tmp_path) as ensemble:
        async with contending(ensemble.url(path), 20.0) as leader:
            await leader.wait_for(LEADING)
            (server,) = ensemble.servers
            server.kill()
            await leader.wait_for(DOUBTFUL)
            await asyncio.to_thread(server.start)
            await leader.wait_for(LEADING)
            assert leader.standings == [LEADING, DOUBTFUL, LEADING]
            with operator_of(ensemble.hosts) as admin:
                assert admin.get_children(path) == ["json.info_0000000000"]


async def test_leader_lease_uses_the_negotiated_session_timeout_not_the_requested_one(
    zk, path
) -> None:
    async with contending(zk.url(path), 0.05) as leader:
        # The server's minimum is two ticks.
        await until(lambda: leader.lease_s == 0.4)
    async with contending(zk.url(path), 600.0) as leader:
        await until(lambda: leader.lease_s == 60.0)


# ---- Losing ---------------------------------------------------------------------------------


async def test_session_expiry_ends_leadership_and_a_new_contender_can_lead(zk, path, admin) -> None:
    for number in range(3):
        async with contending(zk.url(path), 10.0, port=5001 + number) as leader:
            await leader.wait_for(LEADING)
            (shown,) = candidates(admin, path)
            assert shown["port"] == 5001 + number
            zk.expire_session(*leader.session)
            await leader.wait_for(LOST)
            assert leader.contender.certain_until_s() == -math.inf
            assert candidates(admin, path) == []


async def test_follower_rejoins_the_election_after_its_session_expires(zk, path, admin) -> None:
    async with AsyncExitStack() as stack:
        first = await stack.enter_async_context(contending(zk.url(path), 10.0, 5001))
        await first.wait_for(LEADING)
        second = await stack.enter_async_context(contending(zk.url(path), 10.0, 5002))
        await until(lambda: len(candidates(admin, path)) == 2)
        session = second.session
        zk.expire_session(*session)
        await until(lambda: second.session[0] not in (None, session[0]))
        await until(lambda: len(candidates(admin, path)) == 2)
        await first.contender.resign()
        await second.wait_for(LEADING)


async def test_deleting_the_leaders_znode_ends_its_leadership(zk, path, admin) -> None:
    async with contending(zk.url(path), 30.0) as leader:
        await leader.wait_for(LEADING)
        (name,) = admin.get_children(path)
        admin.delete(f"{path}/{name}")
        await leader.wait_for(LOST)
        assert leader.observed_s[-1] - leader.observed_s[0] < 30.0


async def test_deleted_election_path_is_recreated_and_a_new_leader_elected(zk, path, admin) -> None:
    async with contending(zk.url(path)) as first:
        await first.wait_for(LEADING)
        async with contending(zk.url(path)) as second:
            await until(lambda: len(candidates(admin, path)) == 2)
            # Delete atomically, so that a contender looking for its znode finds no path.
            transaction = admin.transaction()
            for node in (*(f"{path}/{name}" for name in admin.get_children(path)), path):
                transaction.delete(node)
            assert transaction.commit() == [True] * 3
            await second.wait_for(LEADING)


async def test_leader_steps_down_when_another_client_replaces_its_znode(zk, path, admin) -> None:
    async with contending(zk.url(path), 10.0) as leader:
        await leader.wait_for(LEADING)
        (name,) = admin.get_children(path)
        transaction = admin.transaction()
        transaction.delete(f"{path}/{name}")
        transaction.create(f"{path}/{name}", b"{}", ephemeral=True)
        transaction.commit()
        await leader.wait_for(LOST)


async def test_lost_zookeeper_create_response_leaves_exactly_one_election_znode(
    zk, path, admin
) -> None:
    with ResponseDroppingProxy(zk.hosts) as proxy:
        async with contending(f"zk://{proxy.address}{path}", 10.0) as leader:
            await leader.wait_for(LEADING)
            assert proxy.lost == 1
            assert admin.get_children(path) == ["json.info_0000000000"]


async def test_resigning_candidate_stops_waiting_for_election_and_removes_its_znode(
    zk, path, admin
) -> None:
    async with contending(zk.url(path)) as leader:
        await leader.wait_for(LEADING)
        contender = parse_contender(zk.url(path))
        standing = asyncio.create_task(contender.elected(info_of(5002)))
        await until(lambda: len(candidates(admin, path)) == 2)
        await contender.resign()
        await contender.resign()
        with pytest.raises(Unavailable, match="resigned"):
            await standing
        assert [each async for each in contender.watch()] == [LOST]
        assert len(candidates(admin, path)) == 1


async def test_cancelling_a_waiting_contender_removes_its_znode(zk, path, admin) -> None:
    async with contending(zk.url(path)) as leader:
        await leader.wait_for(LEADING)
        contender = parse_contender(zk.url(path))
        standing = asyncio.create_task(contender.elected(info_of(5002)))
        await until(lambda: len(candidates(admin, path)) == 2)
        standing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await standing
        assert len(candidates(admin, path)) == 1


# ---- Access ---------------------------------------------------------------------------------


async def test_election_acl_rejects_other_credentials_and_passwords_are_not_logged(
    zk, path, admin, caplog
) -> None:
    caplog.set_level(logging.NOTSET)
    url = zk.url(path, "me:hunter2")
    detector = parse_master(zk.url(path))
    async with contending(url, 10.0) as leader:
        await leader.wait_for(LEADING)
        assert await detector.leader() == Address("127.0.0.1", leader.port)
        acls, _ = admin.get_acls(path)
        assert {(acl.id.scheme, acl.perms) for acl in acls} == {("digest", 31), ("world", 1)}
        with pytest.raises(Refused, match="denied access"):
            await parse_contender(zk.url(path)).elected(info_of(5002))
        with pytest.raises(Refused) as caught:
            await parse_contender(zk.url(path, "me:wr0ng")).elected(info_of(5002))
        zk.expire_session(*leader.session)
        await leader.wait_for(LOST)
    await detector.close()
    shown = caplog.text + repr(leader.contender.__dict__) + str(caught.value)
    assert "zookeeper connected" in shown
    assert "hunter2" not in shown
    assert "wr0ng" not in shown


async def test_leader_detector_retries_an_unreadable_path_until_the_acl_allows_reading(
    zk, path, admin
) -> None:
    acl = make_digest_acl("me", "hunter2", all=True)
    with operator_of(zk.hosts, "me:hunter2") as owner:
        owner.create(path, b"", [acl], makepath=True)
        detector = parse_master(zk.url(path))
        finding = asyncio.create_task(detector.leader())
        async with contending(zk.url(path, "me:hunter2")) as leader:
            await leader.wait_for(LEADING)
            assert not finding.done()
            owner.set_acls(path, [acl, *READ_ACL_UNSAFE])
            assert await finding == Address("127.0.0.1", leader.port)
    await detector.close()


# ---- Detecting ------------------------------------------------------------------------------


async def test_leader_detector_started_before_any_master_sees_each_leader_change(zk, path) -> None:
    detector = parse_master(zk.url(path))
    seen: list[Address | None] = []

    async def watch() -> None:
        async for leader in detector.watch():
            seen.append(leader)

    watching = asyncio.create_task(watch())
    for number in range(2):
        async with contending(zk.url(path), port=5001 + number) as leader:
            await leader.wait_for(LEADING)
            assert await detector.leader() == Address("127.0.0.1", 5001 + number)
        await until(lambda: seen[-1:] == [None])
    assert seen == [Address("127.0.0.1", 5001), None, Address("127.0.0.1", 5002), None]
    watching.cancel()
    await detector.close()
    await detector.close()


async def test_leader_detector_signals_a_change_only_for_a_different_or_reelected_leader(
    zk, path
) -> None:
    detector = parse_master(zk.url(path))
    first = Address("127.0.0.1", 5001)
    early = asyncio.create_task(detector.news(first))
    # Re-election of the same master counts as a change, and so does any other current leader.
    for _ in range(2):
        async with contending(zk.url(path), port=first.port), asyncio.timeout(LIMIT_S):
            await early
            await detector.news(Address("127.0.0.1", 5002))
            early = asyncio.create_task(detector.news(first))
            await asyncio.sleep(0.05)
            assert not early.done()
    early.cancel()
    await detector.close()


async def test_leader_detector_signals_a_reelection_although_it_saw_no_gap(zk, path, admin) -> None:
    prefix, address = f"{path}/json.info_", Address("127.0.0.1", 5001)
    data = layout.encode(info_of(address.port))
    old = admin.create(prefix, data, ephemeral=True, sequence=True, makepath=True)
    admin.create(prefix, data, ephemeral=True, sequence=True)
    detector = detecting(zk.url(path))
    async with AsyncExitStack() as stack, asyncio.timeout(LIMIT_S):
        stack.push_async_callback(detector.close)
        assert await detector.leader() == address
        news = asyncio.create_task(detector.news(address))
        stack.callback(news.cancel)
        # Rereading the same node after a failed connection must not count as an election.
        detector.failed(address)
        await until(lambda: not detector._needs_sync and detector._node)
        await asyncio.sleep(0)
        assert not news.done()
        admin.delete(old)
        await news
        assert await detector.leader() == address


@pytest.mark.extended
async def test_disconnected_detector_keeps_the_leader_for_one_session_timeout(zk, path) -> None:
    async with AsyncExitStack() as stack:
        proxy = stack.enter_context(Proxy(zk.hosts))
        detector = parse_master(f"zk://{proxy.address}{path}", session_timeout_s=SESSION_S)
        stack.push_async_callback(detector.close)
        leader = await stack.enter_async_context(contending(zk.url(path)))
        address = Address("127.0.0.1", leader.port)
        watch = detector.watch()
        assert await anext(watch) == address
        cut_s = time.monotonic()
        proxy.cut()
        assert await anext(watch) is None
        assert time.monotonic() - cut_s >= SESSION_S
        proxy.restore()
        assert await anext(watch) == address
        await cast(AsyncGenerator[object], watch).aclose()


def detecting(url: str) -> ZooKeeperDetector:
    return cast(ZooKeeperDetector, parse_master(url))


async def test_detector_does_not_treat_an_unparsable_znode_as_leader(zk, path, admin) -> None:
    made = admin.create(
        f"{path}/json.info_", b"{not json", ephemeral=True, sequence=True, makepath=True
    )
    detector = detecting(zk.url(path))
    finding = asyncio.create_task(detector.leader())
    await until(lambda: detector.unreadable)
    admin.create(f"{path}/log_replicas", b"")
    detector.failed(Address("127.0.0.1", 1))
    assert not finding.done()
    async with contending(zk.url(path)) as leader:
        admin.delete(made)
        assert await finding == Address("127.0.0.1", leader.port)
    assert detector.unreadable == 1
    await detector.close()


async def test_leader_detector_ignores_redirects_and_rereads_zookeeper_after_a_failed_connection(
    zk, path
) -> None:
    detector = detecting(zk.url(path))
    async with contending(zk.url(path)) as leader:
        address = Address("127.0.0.1", leader.port)
        assert await detector.leader() == address
        detector.hint(Address("elsewhere", 1))
        detector.failed(address)
        node, detector._node = detector._node, "json.info_0000009999"
        await until(lambda: detector._node == node)
        assert await detector.leader() == address
    await detector.close()


def test_find_leader_returns_the_leader_or_raises_master_unreachable(zk, path) -> None:
    with pytest.raises(MasterUnreachable, match=r"\*\*\*@.*no leading master"):
        find_leader(parse_url(zk.url(path, "me:hunter2")), 10.0, 0.2)
    with Candidate(zk.url(path), 5001, SESSION_S) as candidate:
        candidate.wait_for(LEADING)
        assert find_leader(parse_url(zk.url(path)), 10.0, 10.0) == Address("127.0.0.1", 5001)


@pytest.mark.extended
def test_repeated_zookeeper_leader_search_returns_the_current_leader(zk, path) -> None:
    url = parse_url(zk.url(path))
    last = Address("elsewhere", 1)
    search = ZooKeeperSearch(url, last, time.monotonic() + LIMIT_S)
    assert search.next() == last
    for port in (5001, 5002):
        with Candidate(zk.url(path), port, SESSION_S) as candidate:
            candidate.wait_for(LEADING)
            assert search.next() == Address("127.0.0.1", port)
    assert search.failures == []


# ---- Threads --------------------------------------------------------------------------------


async def test_no_zookeeper_request_is_made_from_kazoo_threads(
    zk, path, admin, monkeypatch
) -> None:
    callers = set()
    call = KazooClient._call

    def checked(client, request, result):
        if client is not admin:
            callers.add(threading.current_thread())
            if threading.current_thread() is not threading.main_thread():
                raise AssertionError(f"{request} by a thread of kazoo's")
        return call(client, request, result)

    monkeypatch.setattr(KazooClient, "_call", checked)
    detector = detecting(zk.url(path))
    async with AsyncExitStack() as stack:
        first = await stack.enter_async_context(contending(zk.url(path), 10.0, 5001))
        await first.wait_for(LEADING)
        second = await stack.enter_async_context(contending(zk.url(path), 10.0, 5002))
        await until(lambda: len(candidates(admin, path)) == 2)
        assert await detector.leader() == Address("127.0.0.1", 5001)
        zk.expire_session(*first.session)
        await second.wait_for(LEADING)
        await until(lambda: detector._leader == Address("127.0.0.1", 5002))
        await first.wait_for(LOST)
    await detector.close()
    assert callers == {threading.main_thread()}


# ---- Clients --------------------------------------------------------------------------------


async def test_agents_and_cli_find_the_master_through_a_zk_url(zk, path, tmp_path) -> None:
    agent: Daemon

    def run() -> None:
        nonlocal agent
        agent = cluster.start_agent("a", master=zk.url(path))
        with OperatorClient(zk.url(path)) as client:
            assert [row.agent_info.hostname for row in client.agents()] == ["a"]
        ended = cluster.cli("agents", "--master", zk.url(path))
        assert ended.code == 0, ended.err
        assert b"a" in ended.out

    def keeps_its_link() -> None:
        """Check that the agent keeps its link to a live master while no leader is known."""
        until_so(lambda: "leader=null" in agent.log)
        with OperatorClient(cluster.address) as client:
            assert [row.state for row in client.agents()] == ["connected"]
        assert agent.log.count("registered") == 1

    with ExitStack() as stack:
        cluster = await asyncio.to_thread(stack.enter_context, Cluster(tmp_path))
        async with contending(zk.url(path), port=cluster.master.port) as leader:
            await leader.wait_for(LEADING)
            await asyncio.to_thread(run)
        await asyncio.to_thread(keeps_its_link)


@pytest.mark.extended
async def test_a_detector_finds_the_leader_after_zookeeper_is_rebuilt(tmp_path) -> None:
    with Ensemble(tmp_path, 1) as ensemble:
        url = ensemble.url("/mesos")
        with operator_of(ensemble.hosts) as client:
            # Raise the zxid beyond what the rebuilt server will reach.
            for result in [client.set_async("/", b"") for _ in range(500)]:
                result.get()
        detector = ZooKeeperDetector(parse_url(url), 2.0)
        try:
            async with contending(url, port=5001), asyncio.timeout(LIMIT_S):
                first = await detector.leader()
            ensemble.kill()
            shutil.rmtree(ensemble.servers[0].directory / "data" / "version-2")
            ensemble.start()
            async with contending(url, port=5002), asyncio.timeout(LIMIT_S):
                await detector.news(first)
                assert (await detector.leader()).port == 5002
        finally:
            await detector.close()
