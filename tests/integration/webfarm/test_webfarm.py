"""`mesos-py webfarm` on real daemons, with haproxy, Apache and clients that count failed requests.

Under load, servers are scaled, replaced, killed, drained and preempted, and the balancer, the
wrapper, an agent and the master are killed in turn. These tests make five replacements in a row;
`bench/webfarm` makes fifty.
"""

import asyncio
import contextlib
import os
import re
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from frameworks.webfarm.run import Wrapper
from frameworks.webfarm.state import StateDirectory
from mesos_py.operator import OperatorClient
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import Need
from mesos_py.v1.maintenance_pb2 import Schedule
from tests.kit.cluster import LOOPBACK
from tests.kit.engines import filled
from tests.kit.framework import Framework
from tests.kit.local import LIMIT_S
from tests.kit.master.operators import window
from tests.kit.waiting import gone, until
from tests.kit.webfarm.alternatives import ListBalancer, PythonServer, other_settings, page
from tests.kit.webfarm.cluster import (
    FIRST_PORT,
    PORTS_EACH,
    Farm,
    FarmCluster,
    LoadGenerator,
    web_server,
    wrk,
)

pytestmark = pytest.mark.needs("haproxy", "apache2")
AGENTS = 6
# Settings that make the farm react quickly. The policy is tested on a simulated clock.
QUICK = (
    *("--period", "500ms", "--calm", "2s", "--cool-down", "1s", "--step-down", "3"),
    *("--target-sessions", "30", "--cpus", "0.1", "--mem", "32"),
)


@pytest.fixture(scope="module")
def ground() -> Iterator[FarmCluster]:
    with FarmCluster(AGENTS) as ground:
        yield ground


@pytest.fixture
def farm(ground: FarmCluster) -> Iterator[Farm]:
    with ground.farm() as farm:
        yield farm


@pytest.fixture
def users(farm: Farm) -> Iterator[LoadGenerator]:
    """Run clients in the background and assert that none of their requests fails."""
    users = LoadGenerator(farm.port)
    with users.in_background():
        yield users
    assert users.failures == []
    assert sum(users.answers.values()) > 0


@pytest.fixture
def operator(ground: FarmCluster) -> Iterator[OperatorClient]:
    """Yield a client for this test, since the cluster's own client would outlive it."""
    with OperatorClient(ground.cluster.address, timeout_s=LIMIT_S) as client:
        yield client


def agent_id_of(operator: OperatorClient, hostname: str) -> str:
    [row] = [each for each in operator.agents() if each.agent_info.hostname == hostname]
    return row.agent_info.id.value


def ids(farm: Farm) -> set[str]:
    return {each["task_id"] for each in farm.servers()}


@pytest.mark.extended
def test_webfarm_scales_up_and_down_with_load(farm, users):
    farm.up("--max", "3", *QUICK)
    farm.until_serving(1)
    users.per_s = 150
    farm.until_serving(3)
    # At most one on each agent.
    assert len({int(each["at"].split(":")[1]) // PORTS_EACH for each in farm.servers()}) == 3
    users.per_s = 5
    farm.until_serving(1)


@pytest.mark.needs("wrk")
def test_no_webfarm_request_is_lost_while_scaling_or_replacing_all_servers(farm):
    """Send 200 requests per second over keep-alive connections."""
    sizes = (*QUICK, "--batch", "3")
    farm.up("--min", "6", "--max", "6", "--site", farm.site("one", "first"), *sizes)
    farm.until_serving(6)
    with wrk(farm.port, per_s=200) as load:
        for count in (1, 6):
            # Stop the wrapper and let a new one take over with a different size.
            farm.wrapper.terminate()
            assert farm.wrapper_code() == 0
            farm.up("--min", str(count), "--max", str(count), *sizes)
            farm.until_serving(count)
        before = ids(farm)
        deployed = farm.cli("deploy", farm.site("two", "second"))
        assert deployed.code == 0, deployed
        assert " to 6 servers" in deployed.out.decode()
        assert not before & ids(farm)
    assert load.requests > 200
    assert load.errors == []
    assert farm.balancer_counts()["hrsp_5xx"] == 0


@pytest.mark.extended
def test_webfarm_servers_move_gracefully_on_revocation_maintenance_and_drain(
    ground, operator, farm, users
):
    """Displace one of two servers by revocation, then by maintenance, then by a drain."""
    others = [each.agent_info.id.value for each in operator.agents()]
    others.remove(agent_id_of(operator, "a0"))
    for agent_id in others:
        operator.deactivate_agent(agent_id)
    farm.up("--max", "2", "--role", "web", *QUICK)
    farm.until_serving(1)
    for agent_id in others:
        operator.reactivate_agent(agent_id)
    users.per_s = 45
    farm.until_serving(2)

    # The farm is within its share, so only a guarantee can take one of its servers.
    assert ground.cluster.cli("roles", "set", "needy", "--guarantee", "cpus:4").code == 0
    with Framework(ground.cluster.address, "needy", roles=["needy"]) as needy:
        whole = Resources.of(cpus=4, mem=64)
        needy.driver.set_filters(min_free=whole)
        needy.driver.request_resources([Need("work", whole, 1)])
        needy.wait_for("needs")
        for offers in needy.all("offers"):
            needy.driver.decline_offers(offers)
        needy.offer(has="cpus:4")
        farm.until_elsewhere("a0", 2)
    assert ground.cluster.cli("roles", "unset", "needy").code == 0

    host = farm.servers()[0]["host"]
    soon = window(host, start_s=time.time() + 600)
    operator.update_maintenance_schedule(Schedule(windows=[soon]))
    farm.until_elsewhere(host, 2)
    operator.update_maintenance_schedule(Schedule())

    host = farm.servers()[0]["host"]
    assert ground.cluster.cli("drain", host, "--wait").code == 0
    farm.until_elsewhere(host, 2)
    operator.reactivate_agent(agent_id_of(operator, host))
    assert "Preempted" not in farm.log


@pytest.mark.extended
def test_no_webfarm_request_fails_when_a_server_scheduler_agent_or_master_is_killed():
    with FarmCluster(agents=4) as ground, ground.farm() as farm:
        users = LoadGenerator(farm.port)
        with users.in_background():
            kill_each_part(ground, farm, users)
        assert users.failures == []


def kill_each_part(ground: FarmCluster, farm: Farm, users: LoadGenerator) -> None:
    options = ("--min", "3", "--max", "3", "--log-requests", *QUICK)
    farm.up(*options)
    farm.until_serving(3)
    users.per_s = 60
    until(lambda: users.answered > 60)

    # Kill a server. Each request that hit it is retried once.
    (victim, *_) = farm.servers()
    for each in farm.task_pids(victim["task_id"]):
        with contextlib.suppress(ProcessLookupError):  # it died with its parent
            os.kill(each, signal.SIGKILL)
    farm.until(lambda: victim["task_id"] not in ids(farm) and len(farm.servers()) == 3)
    farm.until_serving(3)
    tries = farm.retry_counts()
    assert len(tries) > 60
    assert max(tries) <= 1

    # Kill the wrapper. Everything else keeps running, and the CLI reports its absence.
    before, balancer = ids(farm), farm.haproxy_pid
    farm.kill_wrapper()
    ended = farm.cli("status")
    assert ended.code == 1
    assert "unmanaged: last updated" in ended.out.decode()
    refused = farm.cli("deploy", "/srv/other/")
    assert refused.code == 1
    assert "is not running" in refused.err
    farm.up(*options)
    farm.until(lambda: farm.status["pid"] == farm.wrapper.pid)
    farm.until_serving(3)
    assert ids(farm) == before
    assert farm.haproxy_pid == balancer

    # Restart an agent and the master. The servers keep running.
    (server, *_) = farm.servers()
    pids = farm.task_pids(server["task_id"])
    agent = ground.agent_of(server)
    agent.kill()
    agent.start()
    ground.cluster.restart_master()
    until(lambda: len(ground.cluster.operator.tasks()) == 3)
    farm.until_serving(3)
    assert ids(farm) == before
    assert pids
    assert not any(gone(pid) for pid in pids)

    # An agent that shuts down kills its server, and the wrapper is notified first.
    agent.process.send_signal(signal.SIGINT)
    assert agent.wait() == 0
    farm.until(lambda: server["task_id"] not in ids(farm) and len(farm.servers()) == 3)


@pytest.mark.extended
def test_killed_haproxy_is_restarted_with_its_servers(farm):
    """Check that only requests made while haproxy is down fail."""
    farm.up("--min", "2", "--max", "3", *QUICK)
    farm.until_serving(2)
    before, pid = ids(farm), farm.haproxy_pid
    assert pid is not None
    users = LoadGenerator(farm.port)
    with users.in_background():
        users.per_s = 20
        until(lambda: users.answered > 20)
        assert users.failures == []
        os.kill(pid, signal.SIGKILL)
        farm.until(lambda: farm.status["balancer_restarts"] == 1)
        back_s, answered = time.monotonic(), users.answered
        until(lambda: users.answered > answered + 20)
    assert all(asked_s <= back_s for asked_s in users.failed_s)
    shown = farm.cli("status").out.decode()
    assert re.search(r"restarts: 1; total downtime \d", shown)
    # Reset counters are not read as zero load, and no server had to be relaunched.
    farm.until_serving(2)
    assert ids(farm) == before
    assert farm.log.count("instance launched") == 2


@pytest.mark.extended
def test_webfarm_reports_a_port_conflict_and_a_missing_site_and_keeps_serving(farm, users):
    """Occupy the first server's port on every agent, and serve the sites over HTTP."""
    good = farm.site("good", "good")
    with contextlib.ExitStack() as held, web_server(farm.directory) as files:
        for number in range(AGENTS):
            one = held.enter_context(socket.socket())
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            one.bind((LOOPBACK, FIRST_PORT + number * PORTS_EACH))
            one.listen()
        site = f"{files}/{Path(good).name}"
        farm.up("--max", "1", "--site", site, *QUICK)
        farm.until_serving(1)
        assert farm.log.count("instance launched") == 2
        assert farm.log.count("its port is in use") == 1
        held.close()

        before = ids(farm)
        users.per_s = 20
        broken = farm.cli("deploy", f"{files}/missing.tar.gz")
        assert broken.code == 1
        assert "deployment stopped: web-2-" in broken.err
        assert f"{files}/missing.tar.gz" in broken.err
        assert "404" in broken.err
        refused = farm.cli("deploy", f"{files}/page.html")
        assert refused.code == 1
        assert "must be a directory" in refused.err
        farm.until_serving(1)
        assert ids(farm) == before

        for _ in range(5):
            ended = farm.cli("deploy", site)
            assert ended.code == 0, ended
    assert farm.log.count("port is in use") == 1
    users.stop()
    assert set(users.answers) == {"good"}


async def test_webfarm_serves_pages_with_custom_server_and_balancer_classes(ground, tmp_path):
    """Plug in two small classes, as docs/reference/engines/webfarm.md describes."""
    site = tmp_path / "www"
    site.mkdir()
    (site / "index.html").write_text("here")
    state = StateDirectory(tmp_path / "state")
    balancer = ListBalancer()
    wrapper = Wrapper(
        other_settings(ground.cluster.address, f"{site}/"), state, balancer, PythonServer()
    )
    running = asyncio.create_task(wrapper.run())
    try:
        await balancer.until(2)
        before = {slot.at for slot in balancer.opened()}
        for slot in balancer.opened():
            assert await page(slot.address, slot.port) == "here"
        state.submit_request(site=f"{site}/")
        await balancer.until(2, lambda slots: before.isdisjoint(slot.at for slot in slots))
    finally:
        state.submit_request(down=True)
        async with asyncio.timeout(LIMIT_S):
            await running
    assert balancer.closed
    assert state.record() is None


@pytest.mark.extended
def test_webfarm_up_registers_a_new_framework_after_a_teardown(farm, operator):
    site = farm.directory / 'a "b" ${HOME} [x]* #\\\nListen 1'
    site.mkdir()
    (site / "it's$ok").write_text("ok")
    options = (*QUICK, "--site", f"{site}/", "--check-path", "/it's$ok")
    farm.up(*options).until_serving(1)
    before = farm.status["framework_id"]
    farm.kill_wrapper()
    operator.teardown(before)
    farm.up(*options).until(lambda: farm.status["framework_id"] not in ("", before))
    farm.until_serving(1)


@pytest.mark.extended
def test_webfarm_starts_on_a_full_cluster_and_uses_its_reserved_ports():
    ground = FarmCluster(0)
    ground.cluster.master.flags["revocation_grace"] = "1s"
    port = FIRST_PORT + AGENTS * PORTS_EACH
    with ground:
        ground.cluster.start_agent("a", f"cpus:2;mem:2048;disk:0;ports(web):[{port}-{port + 5}]")
        with filled(ground.cluster, 2), ground.farm() as farm:
            farm.up("--role", "web", "--min", "1").until_serving(1)
            # Leaving the farm's block waits until the cluster is empty.
            tasks = ground.cluster.operator.tasks()
            (other,) = {t.framework_id.value for t in tasks if not t.name.startswith("webfarm")}
            ground.cluster.operator.teardown(other)
