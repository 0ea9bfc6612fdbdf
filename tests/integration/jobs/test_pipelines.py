"""A failed night of a pipeline, and its repair, with real processes."""

from tests.kit.cluster import Cluster

JOBS = """
[[job]]
name = "export"
type = "batch"
command = "test -e {0}/repaired"
schedule = {{ every = "1d", start = "2020-01-01T02:30:00", count = 60 }}

[[job]]
name = "report"
type = "batch"
command = "echo $MESOS_PY_SCHEDULED_TIME > {0}/new && mv {0}/new {0}/report"
after = ["export"]
"""


def test_failed_night_is_explained_and_repeated_with_its_date_after_a_restart(tmp_path):
    (file := tmp_path / "jobs.toml").write_text(JOBS.format(tmp_path))
    with Cluster(tmp_path) as cluster:
        cluster.start_agents("127.0.0.2")
        assert cluster.cli("job", "apply", str(file)).code == 0
        start = ("job", "start", "export", "--wait")
        assert cluster.cli(*start, "--scheduled-time", "2020-01-31").code == 1
        for command in (("job", "status", "report"), ("explain", "report")):
            assert b"`mesos-py job start export --repeat 1`" in cluster.cli(*command).out
        assert b"start export --repeat 1`" in cluster.cli("job", "status", "export").out

        cluster.restart_master()
        (tmp_path / "repaired").touch()
        assert cluster.cli(*start, "--repeat", "1").code == 0

        cluster.wait_until((tmp_path / "report").exists)
        assert (tmp_path / "report").read_text() == "2020-01-31T02:30:00Z\n"
