"""A service's files, output and instances on real daemons."""

import pytest

from tests.kit.cluster import Cluster
from tests.kit.security import SecureCluster

JOB = """
name = "shop/web"
type = "service"
command = "cat conf/text; echo problem >&2; touch up; exec sleep 600"
instances = 2
cpus = 0.1
files = ["conf"]
health = { command = "test -e up", interval = "1s" }
update = { stable_for = "0s", surge = 2 }
"""


def output(cluster, *words, **options):
    ended = cluster.cli(*words, **options)
    assert ended.code == 0, ended
    return ended.out.decode()


def apply_two_versions(cluster, job, **options):
    (cluster.directory / "conf").mkdir()
    (cluster.directory / "web.toml").write_text(job)
    for text in ("one\n", "two\n"):
        (cluster.directory / "conf/text").write_text(text)
        diff = output(cluster, "job", "apply", "web.toml", **options)
    assert "-one\n      +two\n" in diff


def test_files_are_rolled_back_after_a_master_restart_and_seen_by_exec_and_logs(tmp_path):
    with Cluster(tmp_path) as cluster:
        apply_two_versions(cluster, JOB)
        cluster.restart_master()
        output(cluster, "job", "rollback", "shop/web", "--version", "1")
        cluster.start_agent()
        output(cluster, "job", "status", "shop/web", "--wait")

        show = "echo $MESOS_PY_INSTANCE; find conf -type f -newermt 2000-01-01 | xargs cat"
        assert output(cluster, "job", "exec", "shop/web", "--index", "1", "--", show) == "1\none\n"
        assert output(cluster, "exec", "--index", "0", "shop/web", "--", show) == "0\none\n"
        assert "choose one with --index: 0 (" in cluster.cli("exec", "shop/web", "true").err
        logs = cluster.cli("job", "logs", "shop/web", "-i", "0", "--tail", "1")
        assert (logs.out, logs.err) == (b"one\n", "problem\n")


@pytest.mark.extended
def test_tenant_compares_its_files_and_reapplies_their_export(tmp_path):
    with SecureCluster(tmp_path) as cluster:
        apply_two_versions(cluster, JOB + "user = 'nobody'", principal="alice")
        (tmp_path / "conf").rename(tmp_path / "gone")
        text = output(cluster, "job", "export", "shop/web", principal="alice").encode()
        assert "unchanged" in output(cluster, "job", "apply", "-", input=text, principal="alice")
