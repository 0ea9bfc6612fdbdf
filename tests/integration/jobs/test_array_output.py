"""Reading the results of a large array."""

from tests.kit.cluster import Cluster


def test_logs_prints_an_array_in_index_order_and_explain_takes_its_name(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agents("a", "b")
        name = cluster.cli("run", "-d", "-n250", "echo $MESOS_PY_INSTANCE").out.decode().strip()
        assert cluster.cli("job", "status", name, "--wait").code == 0

        logs = cluster.cli("job", "logs", name, "--no-prefix")

        assert (logs.code, list(map(int, logs.out.split()))) == (0, list(range(250)))
        assert b"its state is succeeded" in cluster.cli("explain", name).out
