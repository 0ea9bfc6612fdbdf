"""The `job` commands and `run --detach` against real daemons."""

import json
from datetime import datetime
from itertools import pairwise

import pytest

from tests.kit.local import LIMIT_S, Local
from tests.kit.waiting import until

SERVICE = """
name = "shop/web"
type = "service"
command = "echo old; echo {}; exec sleep 600"
cpus = 0.1
ports = [{{ name = "http" }}]
drain = "0s"
update = {{ stable_for = "0s", canary = 1, promote = "manual" }}
"""
# The check keeps an instance that is about to fail from counting as ready.
API = """
name = "api"
type = "service"
command = "{}"
cpus = 0.1
ports = [{{ name = "http" }}]
health = {{ command = "test -e up", interval = "1s" }}
drain = "0s"
update = {{ stable_for = "0s" }}
"""
SCHEDULE = """
name = "tick"
type = "batch"
command = "echo $MESOS_PY_SCHEDULED_TIME >> {}"
cpus = 0.1
schedule = {{ every = "2s" }}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Local(tmp_path_factory.mktemp("jobs"), "--agents", "2") as made:
        # Start the job scheduler now, or it would count as a process that a test left behind.
        output(made, "run", "--detach", "true")
        yield made


def output(cluster, *words):
    ended = cluster.cli(*words)
    assert ended.code == 0, ended
    return ended.out.decode().strip()


def test_detached_run_gets_its_upload_and_reports_its_output_and_failure(cluster):
    (cluster.directory / "data").write_text("content")
    command = "cat data; exit $MESOS_PY_INSTANCE"
    name = output(cluster, "run", "-d", "-n", "2", "--host", "agent-2", "--upload", "data", command)
    ended = cluster.cli("job", "status", "--wait", name)
    assert ended.code == 1
    assert "run 1 failed: 1/2 succeeded" in ended.err
    lines = output(cluster, "job", "logs", name).splitlines()
    number = json.loads(output(cluster, "job", "status", "--json", name))["submission"]
    assert lines == [f"{number}_{index} | content" for index in range(2)]


def test_logs_show_every_instance_of_a_batch_once_while_it_runs_and_afterwards(cluster):
    name = output(cluster, "run", "-d", "-n", "60", "--cpus", "0.2", "echo $MESOS_PY_INSTANCE")
    followed = output(cluster, "job", "logs", "-f", "--no-prefix", name).split()
    later = output(cluster, "job", "logs", "--no-prefix", name).split()
    assert sorted(followed, key=int) == later == [str(n) for n in range(60)]
    assert output(cluster, "job", "logs", "--index", "1", "--run", "1", name) == "1"


def test_wait_and_followed_logs_continue_through_a_promotion_until_the_job_stops(cluster):
    file = cluster.directory / "web.toml"
    file.write_text(SERVICE.format("one"))
    assert "would create" in output(
        cluster, "job", "apply", "web.toml", "--dry-run", "--timeout=1m"
    )
    output(cluster, "job", "apply", "web.toml", "--wait")
    until(lambda: "one" in output(cluster, "job", "logs", "shop/web"))
    logs = cluster.start("job", "logs", "-f", "--tail", "1", "shop/web")
    assert logs.stdout.readline() == b"one\n"

    file.write_text(SERVICE.format("two"))
    update = cluster.start("job", "apply", "web.toml", "--wait", "--json")
    assert any(b"mesos-py job promote shop/web" in line for line in update.stderr)
    output(cluster, "job", "promote", "shop/web", "--wait")
    assert json.loads(update.communicate(timeout=LIMIT_S)[0])["status"]["stable_version"] == 2
    assert [logs.stdout.readline() for _ in range(2)] == [b"old\n", b"two\n"]
    output(cluster, "job", "stop", "shop/web", "--wait")
    assert logs.communicate(timeout=LIMIT_S)[1] == b""
    assert logs.returncode == update.returncode == 0

    output(cluster, "job", "start", "shop/web", "--wait")
    output(cluster, "job", "scale", "shop/web", "3", "--wait")
    assert len(cluster.json("job", "endpoints", "shop/web")["endpoints"]) == 3
    output(cluster, "job", "delete", "shop/web", "--wait")
    assert cluster.cli("job", "status", "shop/web").code == 1


def test_update_whose_tasks_fail_is_rolled_back_and_the_old_instance_keeps_running(cluster):
    file = cluster.directory / "api.toml"
    file.write_text(API.format("touch up; exec sleep 600"))
    output(cluster, "job", "apply", "api.toml", "--wait")
    (before,) = cluster.json("job", "endpoints", "api")["endpoints"]

    file.write_text(API.format("exit 1"))
    ended = cluster.cli("job", "apply", "api.toml", "--wait")
    assert ended.code == 1
    assert "version 2 rolled back" in ended.err
    (after,) = cluster.json("job", "endpoints", "api")["endpoints"]
    assert after["task_id"] == before["task_id"]
    output(cluster, "job", "delete", "api", "--wait")


def test_schedule_starts_runs_by_itself_and_repeats_no_time(cluster):
    times = cluster.directory / "times"
    times.touch()
    (cluster.directory / "tick.toml").write_text(SCHEDULE.format(times))
    output(cluster, "job", "apply", "tick.toml")
    until(lambda: len(times.read_text().split()) >= 2)
    output(cluster, "job", "delete", "tick", "--wait")
    seconds = [datetime.fromisoformat(each).timestamp() for each in times.read_text().split()]
    # A busy machine may skip a time, so the gaps are multiples of the interval.
    gaps = [round(later - earlier) for earlier, later in pairwise(seconds)]
    assert all(gap > 0 and gap % 2 == 0 for gap in gaps), gaps


def test_logs_keep_both_streams_apart_when_followed_and_when_read_in_bulk(cluster):
    name = output(cluster, "run", "-d", "-n", "20", "--cpus", "0.2", "echo OUT; echo ERR >&2")
    for flags in (["-f"], []):
        logs = cluster.cli("job", "logs", "--no-prefix", *flags, name)
        assert (logs.code, logs.out, logs.err.count("ERR\n")) == (0, b"OUT\n" * 20, 20)
