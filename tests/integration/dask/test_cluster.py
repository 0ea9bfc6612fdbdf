"""Real Dask on real daemons."""

import asyncio
import os
import socket
import ssl
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import CancelledError
from pathlib import Path

import dask
import dask.array as da
import pytest
from distributed import Client, Security, get_worker, wait
from distributed.comm import connect

from frameworks.dask import MesosCluster
from mesos_py import MesosPyError, Refused, Resources
from mesos_py.v1 import maintenance_pb2
from tests.kit.cluster import Cluster
from tests.kit.dask_clusters import dask_cluster, names, unrepeatable
from tests.kit.listeners import NOBODY, assert_dropped, assert_only_loopback
from tests.kit.security import SecureCluster
from tests.kit.waiting import LIMIT_S, until
from tests.kit.workers import kill_agent, resources, retiring, workers

ONE_CPU = "cpus:1;mem:1024;disk:0"


def test_dask_workers_use_their_task_resource_limits_and_scale_with_demand(tmp_path):
    with Cluster(tmp_path) as mesos, dask.config.set({"distributed.worker.memory.spill": 0.55}):
        mesos.start_agent()
        options = {"env": {"GREETING": "a b;c"}, "worker_options": {"resources": {"licence": 1}}}
        with dask_cluster(mesos, cpus=2, mem="512MiB", **options) as cluster, Client(cluster) as c:
            cluster.adapt(maximum=1, interval="100ms")

            def describe():
                worker = get_worker()
                spill = dask.config.get("distributed.worker.memory.spill")
                limits = worker.state.nthreads, worker.memory_manager.memory_limit
                return *limits, spill, os.environ["GREETING"]

            future = c.submit(describe, resources={"licence": 1})
            assert future.result(LIMIT_S) == (2, 512 * 2**20, 0.55, "a b;c")
            assert resources(mesos, "dask-worker-1") == Resources.of(cpus=2, mem=512)

            future.release()
            until(lambda: not mesos.used())
            assert not cluster.plan
            assert c.submit(sum, [1, 2]).result(LIMIT_S) == 3
        until(lambda: not mesos.operator.frameworks().frameworks and not mesos.used())


def test_dask_job_survives_a_killed_agent_and_a_restarted_master(tmp_path):
    gate = tmp_path / "gate"

    def named_semaphores():
        mapped = Path("/proc/self/maps").read_text().splitlines()
        return [line for line in mapped if "/dev/shm/sem." in line and "(deleted)" not in line]

    def held(block):
        while not gate.exists():
            time.sleep(0.05)
        return block

    with Cluster(tmp_path) as mesos:
        mesos.start_agents("a", "b", "c", resources=ONE_CPU)
        with dask_cluster(mesos, n_workers=2) as cluster, Client(cluster) as client:
            cluster.wait_for_workers(2, LIMIT_S)
            numbers = da.arange(10_000, chunks=500).persist()
            wait(numbers, LIMIT_S)
            total = client.compute(numbers.map_blocks(held, meta=numbers._meta).sum())
            until(lambda: all(client.processing().values()))

            # SIGKILL must leave no semaphore behind.
            until(lambda: not any(client.run(named_semaphores).values()))
            victim, host = min(workers(mesos, "dask").items())
            kill_agent(mesos, host)
            until(lambda: len(names(cluster) - {victim}) == 2)
            survivors = names(cluster) - {victim}
            mesos.restart_master()
            until(lambda: set(workers(mesos, "dask")) == survivors)
            gate.touch()

            assert total.result(LIMIT_S) == sum(range(10_000))
            assert names(cluster) == survivors


@pytest.mark.extended
def test_dask_worker_data_survives_drain_maintenance_and_scale_down(tmp_path):
    with Cluster(tmp_path) as mesos:
        mesos.start_agent("a", ONE_CPU)
        with dask_cluster(mesos, n_workers=1) as cluster, Client(cluster) as client:
            future, value = unrepeatable(client, "dask-worker-1")

            # The only worker keeps the data until its replacement can take it.
            mesos.operator.drain_agent(mesos.agent_id("a"))
            until(lambda: retiring(mesos, "dask"))
            mesos.start_agent("b", ONE_CPU)
            until(lambda: names(cluster) == {"dask-worker-2"})
            assert future.result(LIMIT_S) == value

            mesos.start_agent("c", "cpus:2;mem:2048;disk:0")
            schedule = maintenance_pb2.Schedule()
            window = schedule.windows.add()
            window.machine_ids.add(hostname="b", ip="127.0.0.1")
            window.unavailability.start.nanoseconds = time.time_ns()
            mesos.operator.update_maintenance_schedule(schedule)
            until(lambda: names(cluster) == {"dask-worker-3"})
            assert workers(mesos, "dask") == {"dask-worker-3": "c"}

            cluster.scale(cores=2)
            cluster.wait_for_workers(2, LIMIT_S)
            other, other_value = unrepeatable(client, "dask-worker-4")
            cluster.scale(1)
            until(lambda: len(names(cluster)) == 1)
            assert client.gather([future, other]) == [value, other_value]


def test_dask_cluster_without_security_refuses_a_peer_without_its_certificate(tmp_path):
    async def use(mesos):
        async with (
            dask_cluster(mesos, n_workers=1, asynchronous=True) as c,
            Client(c, asynchronous=True) as client,
        ):
            assert await client.submit(sum, [1, 2]) == 3
            assert_only_loopback(mesos.agents[0].process.pid)
            (worker,) = c.scheduler.workers.values()
            stranger = Security.temporary().get_connection_args("client")
            # The stranger trusts any server, so only the server can refuse the connection.
            stranger["ssl_context"].verify_mode = ssl.CERT_NONE
            for address in (c.scheduler_address, worker.address, worker.nanny):
                assert address.startswith("tls://127.0.0.1:")
                with pytest.raises(OSError, match=r"(?i)alert|closed|handshake"):
                    await connect(address, **stranger)

    with Cluster(tmp_path) as mesos:
        mesos.start_agent()
        asyncio.run(use(mesos))


@pytest.mark.needs("root")
def test_pages_of_dask_are_closed_to_another_account_without_security(tmp_path):
    with Cluster(tmp_path) as mesos:
        mesos.start_agent(resources=ONE_CPU)
        with dask_cluster(mesos, n_workers=1) as cluster:
            cluster.wait_for_workers(1, LIMIT_S)
            port = cluster.scheduler.http_server.port
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/json/identity.json") as page:
                assert b"Scheduler" in page.read()
            assert_dropped("127.0.0.1", port, uid=NOBODY)
            (worker,) = cluster.scheduler.workers.values()
            with pytest.raises(urllib.error.HTTPError, match="404") as caught:
                urllib.request.urlopen(
                    f"http://{worker.host}:{worker.services['dashboard']}/metrics"
                )
            caught.value.close()


def test_secure_dask_cluster_turns_on_tls_and_hides_the_keys(tmp_path):
    async def use(mesos):
        identity = mesos.identity("admin")
        async with (
            MesosCluster(mesos.address, n_workers=1, identity=identity, asynchronous=True) as c,
            Client(c, asynchronous=True) as client,
        ):
            assert await client.submit(sum, [1, 2]) == 3
            (worker,) = c.scheduler.workers.values()
            stranger = Security.temporary().get_connection_args("client")
            for address in (c.scheduler_address, worker.address, worker.nanny):
                assert address.startswith("tls://")
                with pytest.raises(OSError, match=r"(?i)certificate|TLS"):
                    await connect(address, **stranger)
            pages = [
                f"http://127.0.0.1:{c.scheduler.http_server.port}/json/identity.json",
                f"http://127.0.0.1:{worker.services['dashboard']}/metrics",
            ]
            for page in pages:
                with pytest.raises(urllib.error.HTTPError, match="404") as caught:
                    await asyncio.to_thread(urllib.request.urlopen, page)
                caught.value.close()
            assert "PRIVATE KEY" not in str(mesos.operator.tasks())

    with SecureCluster(tmp_path) as mesos:
        mesos.start_agent()
        asyncio.run(use(mesos))
        with pytest.raises(Refused):
            MesosCluster(mesos.address, identity=mesos.identity("guest"))


def test_closing_a_dask_cluster_drops_connections_still_in_their_tls_handshake(tmp_path):
    with Cluster(tmp_path) as mesos, socket.socket() as stalled:
        with dask_cluster(mesos, security=True) as cluster:
            stalled.connect(("127.0.0.1", cluster.scheduler.port))
            # Connections are accepted in order, so a later one proves that this one was.
            Client(cluster).close()
        stalled.settimeout(LIMIT_S)
        assert stalled.recv(1) == b""


@pytest.mark.extended
def test_dask_missing_on_the_agents_fails_with_an_install_hint(tmp_path):
    python = tmp_path / "python"
    block = "import sys; sys.modules['distributed'] = None"
    python.write_text(
        f'#!/bin/sh\nexec {sys.executable} -c "{block}; import $3 as worker; worker.main()"\n'
    )
    python.chmod(0o755)

    async def compute(mesos):
        async with (
            dask_cluster(mesos, n_workers=1, python=str(python), asynchronous=True) as cluster,
            Client(cluster, asynchronous=True) as client,
        ):
            with pytest.raises(CancelledError):
                await client.submit(sum, [1, 2])

    with Cluster(tmp_path) as mesos:
        mesos.start_agent()
        with pytest.raises(MesosPyError, match=r"(?s)failed to start.*install 'mesos-py\[dask\]'"):
            asyncio.run(compute(mesos))


def test_framework_teardown_closes_the_dask_cluster(tmp_path):
    with Cluster(tmp_path) as mesos:
        cluster = dask_cluster(mesos, n_workers=1)
        mesos.operator.teardown(cluster.framework_id)
        until(lambda: cluster.status.name == "closed")
        with pytest.raises(MesosPyError, match="removed"):
            cluster.scale(2)
        cluster.close()
