"""The arguments of `MesosCluster`, on real Dask."""

import importlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import dask
import pytest
from distributed import Client, KilledWorker

from mesos_py import InvalidValue, MesosPyError, Resources
from tests.kit.cluster import Cluster
from tests.kit.dask_clusters import dask_cluster, names, unrepeatable
from tests.kit.local import environment
from tests.kit.security import SecureCluster
from tests.kit.waiting import LIMIT_S, until
from tests.kit.workers import resources, workers

HOOKS = """
import click, distributed

class Custom(distributed.Worker):
    pass

@click.command()
@click.option("--tag")
def dask_setup(server, tag):
    server.tag = tag
"""


@pytest.fixture
def mesos(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", "cpus:4;mem:8192;disk:0")
        yield cluster


def test_idle_timeout_closes_the_cluster_and_removes_its_framework(tmp_path):
    with Cluster(tmp_path) as mesos, dask_cluster(mesos, {"idle_timeout": "1h"}) as cluster:
        # Shortened only now, so that it cannot expire during a slow start.
        cluster.scheduler.idle_timeout = 0.01
        until(lambda: not mesos.operator.frameworks().frameworks)
        with pytest.raises(MesosPyError, match="the cluster is closed"):
            cluster.scale(1)


def test_scaling_rounds_up_to_whole_tasks(tmp_path):
    with Cluster(tmp_path) as mesos, dask_cluster(mesos, cores=4, memory="2GiB", processes=2) as c:
        for arguments in ({"jobs": 3}, {"n": 5}, {"cores": 9}, {"memory": "5GiB"}):
            c.scale(0)
            c.scale(**arguments)
            assert len(c.plan) == 6
        assert "0 / 6" in c._scaling_status()
        c.sync(c.scale_down, sorted(c.plan)[:3])
        assert len(c.plan) == 4
        adaptive = c.adapt(minimum_jobs=1, maximum_jobs=3)
        assert (adaptive.minimum, adaptive.maximum) == (2, 6)
        with pytest.raises(InvalidValue, match="jobs"):
            c.scale(jobs=-1)
        with pytest.raises(InvalidValue, match=r"minimum_jobs: 3: .* 1 \(maximum_jobs=1\)"):
            c.adapt(minimum_jobs=3, maximum_jobs=1)
        with pytest.raises(InvalidValue, match=r"minimum: 3: .* 2 \(maximum_jobs=1\)"):
            c.adapt(minimum=3, maximum_jobs=1)


@pytest.mark.extended
def test_tasks_with_several_processes_scale_and_hand_over_their_data(mesos):
    with dask_cluster(mesos, cores=2, memory="1GiB", processes=2) as c, Client(c) as client:
        c.scale(jobs=2)
        c.wait_for_workers(4, LIMIT_S)
        assert [each.state for each in c.workers.values()] == ["idle", "idle"]
        assert {name: each.host for name, each in c.workers.items()} == workers(mesos, "dask")
        assert resources(mesos, "dask-worker-1") == Resources.of(cpus=2, mem=1024)
        assert "workers=4, threads=4, memory=2.00 GiB" in repr(c)
        futures, values = zip(*(unrepeatable(client, name) for name in names(c)), strict=True)

        c.scale(jobs=1)
        until(lambda: len(names(c)) == 2)
        assert client.gather(futures) == values

        client.retire_workers(names=[min(names(c))])
        until(lambda: names(c) == {"dask-worker-3-0", "dask-worker-3-1"}, 2 * LIMIT_S)
        assert client.gather(futures) == values

        client.cancel(futures)
        c.adapt(maximum_jobs=2, interval="100ms")
        until(lambda: not mesos.used())
        assert client.submit(sum, [1, 2]).result(LIMIT_S) == 3


@pytest.mark.extended
def test_worker_and_scheduler_options_take_effect(mesos, tmp_path):
    (tmp_path / "hooks.py").write_text(HOOKS)
    options = {
        "blocked_handlers": ["benchmark_disk"],
        "config": {"distributed": {"worker": {"memory": {"target": 0.5}}}},
        "env": {"MKL_NUM_THREADS": 2},
        "heartbeat_interval": "2s",
        "interface": "lo",
        "local_directory": "spill",
        "nthreads": 3,
        "port": "21000:21099",
        "preload": ["json", "hooks"],
        "preload_argv": [[], ["--tag", "worker"]],
        "preload_nanny": "hooks",
        "preload_nanny_argv": ["--tag", "nanny"],
        "worker_class": "hooks.Custom",
        "worker_port": "22000:22099",
    }
    scheduler = {"interface": "lo", "scheduler_file": str(tmp_path / "scheduler.json")}
    rest = {"uris": [str(tmp_path / "hooks.py")], "env": {"OMP_NUM_THREADS": "3"}, "n_workers": 1}

    def check(dask_worker):
        assert (type(dask_worker).__name__, dask_worker.tag) == ("Custom", "worker")
        assert (os.environ["OMP_NUM_THREADS"], os.environ["MKL_NUM_THREADS"]) == ("3", "2")
        assert dask.config.get("distributed.worker.memory.target") == 0.5
        assert dask_worker.blocked_handlers == ["benchmark_disk"]
        assert Path(dask_worker.local_directory).is_relative_to(Path("spill").resolve())
        return dask_worker.state.nthreads, dask_worker.port // 100

    with dask_cluster(mesos, scheduler, worker_options=options, **rest) as c, Client(c) as client:
        c.wait_for_workers(1, LIMIT_S)
        client.restart()
        assert [*client.run(check).values()] == [(3, 220)]
        nanny = client.run(
            lambda dask_worker: (dask_worker.tag, dask_worker.port // 100), nanny=True
        )
        assert [*nanny.values()] == [("nanny", 210)]
        assert (
            json.loads((tmp_path / "scheduler.json").read_text())["address"] == c.scheduler_address
        )


@pytest.mark.extended
def test_worker_that_cannot_start_reports_the_cause(mesos):
    cluster = dask_cluster(mesos, n_workers=1, worker_options={"preload": ["absent"]})
    with pytest.raises(MesosPyError, match="No module named 'absent'"), cluster:
        until(lambda: cluster.status.name == "closed", 3 * LIMIT_S)


@pytest.mark.extended
def test_dashboard_link_serves_the_dashboard(mesos):
    program = """if True:
        import urllib.request
        from frameworks.dask import MesosCluster
        with MesosCluster() as cluster:
            print(urllib.request.urlopen(cluster.dashboard_link).read())"""
    page = subprocess.check_output([sys.executable, "-c", program], env=environment(mesos.address))
    assert b"Dask Diagnostic UI" in page


@pytest.mark.extended
def test_restart_by_the_nanny_is_reported_as_out_of_memory(mesos):
    cluster = dask_cluster(mesos, {"allowed_failures": 0}, n_workers=1, memory="300MiB")
    advice = r"ran out of memory.*raise MesosCluster\(memory=...\), now 300 MB"
    with pytest.raises(KilledWorker, match=advice), cluster, Client(cluster) as client:
        client.submit(lambda: (b"x" * (400 << 20), time.sleep(600))).result(LIMIT_S)


@pytest.mark.extended
def test_upload_is_importable_on_a_secure_worker_that_starts_after_a_failover(tmp_path):
    # An installed package has the same name.
    package = tmp_path / "project/agent"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("RATE = 19")
    (package / "big.log").touch()

    def read():
        return importlib.import_module("agent").RATE, Path("agent/big.log").exists()

    with SecureCluster(tmp_path) as mesos:
        mesos.start_agent()
        identity = mesos.identity("admin")
        with pytest.raises(InvalidValue, match="absent"):
            dask_cluster(mesos, identity=identity, upload=[tmp_path / "absent"])
        cluster = dask_cluster(mesos, identity=identity, upload=package, upload_exclude="*.log")
        with cluster, Client(cluster) as client:
            (package / "__init__.py").unlink()
            mesos.restart_master()
            cluster.scale(1)
            assert client.submit(read).result(2 * LIMIT_S) == (19, False)


@pytest.mark.extended
@pytest.mark.parametrize("cores", [1, 2])
def test_client_reports_missing_and_shadowed_modules(mesos, tmp_path, cores):
    (tmp_path / "prices.py").write_text("def f(x): return x")
    (tmp_path / "src/frameworks").mkdir(parents=True)
    (tmp_path / "src/frameworks/__init__.py").touch()
    program = f"""if True:
        import prices
        from distributed import Client
        from frameworks.dask import MesosCluster
        with MesosCluster(n_workers=1, cores={cores}, upload="src/frameworks") as c, Client(c) as k:
            k.submit(prices.f, 1).result({4 * LIMIT_S})"""
    argv, env = [sys.executable, "-c", program], environment(mesos.address)
    done = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    log, _, raised = done.stderr.rpartition("KilledWorker: ")
    for text in (log, raised):
        assert "ModuleNotFoundError: No module named 'prices'" in text, done.stderr
        assert "upload=[...]" in text
    assert "failed to start" not in done.stderr
    assert log.count("your module is shadowed") == 1
