"""`spark up` on a secure cluster, which it shares with Dask."""

import json
import subprocess
import urllib.error
import urllib.request
import uuid

import psutil
import pytest
from distributed import Client, Event

from frameworks.dask import MesosCluster
from frameworks.runtime.java_properties import read_properties
from frameworks.spark.core.settings import SECRET
from mesos_py.base.local_hosts import local_hostname
from tests.kit.security import SecureCluster
from tests.kit.spark.commands import JOB, LIMIT_S, QUICK, finish, spark, started
from tests.kit.workers import retiring, workers

pytestmark = pytest.mark.needs("java", "root")


@pytest.fixture
def mesos(tmp_path):
    quick = {"revocation_patience": "200ms", "revocation_interval": "200ms"}
    with SecureCluster(tmp_path, **quick) as cluster:
        cluster.start_agents(*map(local_hostname, (1, 2, 3)), resources="cpus:1;mem:4096;disk:0")
        yield cluster


def descendants(mesos, up):
    roots = [up.process.pid, *(agent.process.pid for agent in mesos.agents)]
    return [child for pid in roots for child in psutil.Process(pid).children(recursive=True)]


@pytest.mark.extended
def test_spark_and_dask_share_a_secure_cluster_by_weight(mesos, tmp_path):
    env = mesos.env() | {"XDG_STATE_HOME": str(tmp_path / "state")}

    def weigh(**weights):
        for role, weight in weights.items():
            assert mesos.cli("roles", "set", role, "--weight", str(weight)).code == 0

    def status():
        return json.loads(mesos.cli("spark", "status", "--json", env=env).out)[0]

    weigh(spark=2, dask=1)
    with (
        spark(mesos, "up", *QUICK, "--role", "spark", "--idle", "0s", env=env) as up,
        MesosCluster(
            mesos.address, n_workers=3, role="dask", identity=mesos.identity("admin")
        ) as d,
        Client(d) as client,
    ):
        d.wait_for_workers(3, LIMIT_S)
        futures = [
            client.submit(uuid.uuid4, workers=[name], allow_other_workers=True, pure=False)
            for name in workers(mesos, "dask")
        ]
        values = client.gather(futures)
        up.until(lambda: "ready " in up.output)
        assert status()["workers"] == []

        # Without dynamic allocation, the application asks for every core.
        greedy = "-cspark.dynamicAllocation.enabled=false"
        with spark(mesos, "submit", greedy, JOB, tmp_path, env=env) as submit:
            submit.until(lambda: len(started(tmp_path)) == 2)
            assert (len(workers(mesos, "spark")), len(workers(mesos, "dask"))) == (2, 1)
            assert client.gather(futures) == values

            conf = read_properties(tmp_path / "state/mesos-py/spark/spark-conf/spark-defaults.conf")
            command_lines = str([each.info["cmdline"] for each in psutil.process_iter(["cmdline"])])
            assert conf[SECRET] not in command_lines + str(mesos.operator.tasks()) + submit.output
            refused = mesos.cli("spark", "down", env=env)
            assert (refused.code, "applications are running: app-" in refused.err) == (1, True)

            # The revoked worker finishes its task instead of losing it. Only work claims workers.
            busy = client.submit(lambda: Event("done").wait())
            weigh(spark=1, dask=2)
            submit.until(lambda: retiring(mesos, "spark") and len(d.scheduler.workers) == 1)
            submit.until(lambda: "decommission" in submit.output.lower())
            assert len(workers(mesos, "spark")) == 1
            assert finish(submit, tmp_path) == 0

        up.until(lambda: status()["workers"] == [])
        d.wait_for_workers(3, LIMIT_S)
        Event("done").set()
        assert busy.result(LIMIT_S)
        assert mesos.cli("spark", "down", env=env).code == 0
        assert up.wait() == 0
        assert mesos.cli("spark", "status", env=env).code == 1
        assert sorted(path.name for path in (tmp_path / "state/mesos-py/spark").iterdir()) == [
            "lock",
            "spark-master.log",
        ]


@pytest.mark.extended
def test_only_holders_of_the_secret_can_use_a_secure_spark_cluster(mesos, tmp_path):
    state = tmp_path / "spark"
    options = [*QUICK, "--state-dir", state, "--min-workers", 1]
    with spark(mesos, "up", *options, env=mesos.env()) as up:
        up.until((state / "status.json").exists)
        up.until(lambda: '"idle"' in (state / "status.json").read_text())

        answers = []
        for process in descendants(mesos, up):
            for each in process.net_connections() if process.name() == "java" else ():
                if each.status == psutil.CONN_LISTEN:
                    host = each.laddr.ip.removeprefix("::ffff:")
                    with pytest.raises(OSError) as caught:  # noqa: PT011
                        urllib.request.urlopen(f"http://{host}:{each.laddr.port}/json/", timeout=30)
                    if isinstance(caught.value, urllib.error.HTTPError):
                        answers.append((host, caught.value.code))
                        caught.value.close()
        assert answers == [("127.0.0.1", 403)] * 2

        def run_sql(*options):
            script = '. "$0"; exec "$SPARK_HOME/bin/spark-sql" "$@"'
            argv = [
                "sh",
                "-c",
                script,
                state / "env.sh",
                *options,
                "-e",
                "SELECT sum(id) FROM range(5)",
            ]
            argv += ["--conf", "spark.sql.catalogImplementation=in-memory"]
            return subprocess.run(
                argv, cwd=tmp_path, capture_output=True, text=True, timeout=LIMIT_S
            )

        assert run_sql().stdout.split() == ["10"]
        intruder = run_sql("--conf", f"{SECRET}=wrong")
        assert intruder.returncode != 0
        assert (state / "spark-master.log").read_text().count("Registering app") == 1
