"""A secure cluster with jobs, a task history and an applied policy is upgraded in place."""

import getpass
import json
import time
from datetime import datetime

import psutil

from frameworks.jobs.client import JobClient
from mesos_py.v1.history_pb2 import TaskQuery
from mesos_py.version import VERSION
from tests.compat import samples
from tests.compat.retention import assert_retains
from tests.compat.upgrading import (
    ReleasedSecureCluster,
    output_of,
    source_of,
    start_current,
    upgrade,
    wait_for_file,
)
from tests.kit.security import request
from tests.kit.waiting import LIMIT_S, gone, until

# Each task appends a line to a file in the test's directory, so that a repeated start shows.
JOBS = """
[[job]]
name = "web"
type = "service"
command = "echo $$ $TOKEN >> {directory}/web.$MESOS_PY_INSTANCE; exec sleep 600"
cpus = 0.1
secret_env = ["TOKEN"]
ports = [{{ name = "http" }}]
drain = "0s"
health = {{ command = "true", delay = "0s", interval = "1s", timeout = "10m" }}
update = {{ stable_for = "0s" }}

[[job]]
name = "ticks"
type = "batch"
command = "echo $MESOS_PY_SCHEDULED_TIME >> {directory}/ticks"
cpus = 0.1
require = {{ hostname = "a" }}
schedule = {{ every = "2s" }}

# A master that forgot this job's only time would run it again, however long the upgrade takes.
[[job]]
name = "once"
type = "batch"
command = "echo $MESOS_PY_SCHEDULED_TIME >> {directory}/once"
cpus = 0.1
schedule = {{ every = "1s", count = 1 }}
"""
USER = getpass.getuser()


class Scenario:
    """What the tenant alice runs, and what must not change about it. `cli` is the release's."""

    def __init__(self, cluster, jobs):
        self.cluster, self.jobs, self.directory = cluster, jobs, cluster.directory

    def cli(self, *arguments, **options):
        return output_of(self.cluster, *arguments, principal="alice", **options)

    def lines(self, name):
        path = self.directory / name
        return path.read_text().split("\n")[:-1] if path.exists() else []

    def detach(self, name, host, command):
        """Submit a run that uploads the file NAME.txt, and return the name of its job."""
        (self.directory / f"{name}.txt").write_text(f"upload of {name}\n")
        options = f"--detach --cpus 0.1 --name {name} --host {host} --upload {name}.txt"
        return self.cli("run", *options.split(), command).strip()

    def wait_for_job(self, name, **wanted):
        until(lambda: wanted.items() <= self.jobs.request("GET", f"/jobs/{name}").items())

    def wait_for_next_tick(self):
        """Wait until the schedule has run for a time that is still in the future."""
        now_s = time.time()
        until(lambda: any(time_s > now_s for time_s in self.ticks()))

    def ticks(self):
        return [datetime.fromisoformat(line).timestamp() for line in self.lines("ticks")]

    def job_replies(self, run):
        """Return the API's replies about the jobs whose state stays the same."""
        paths = [f"/jobs/{n}{p}" for n in ("web", "once", run) for p in ("", ":export")]
        return {path: self.jobs.request("GET", path) for path in (*paths, "/endpoints")}

    def past(self):
        """Return the history and the usage of the role `past`, which has only ended tasks."""
        records = self.cluster.operator.task_history(TaskQuery(role="past")).records
        usage = [row for row in self.cluster.operator.usage_report().rows if row.name == "past"]
        return list(records), usage


def access(cluster, name):
    """Return the HTTP status that a principal gets from the master and from agent a."""
    ports = cluster.http_port, cluster.agent_row("a").agent_info.http_port
    return [request(cluster.identity(name), port, "/state")[0] for port in ports]


def test_jobs_history_and_applied_policy_survive_an_upgrade(tmp_path, release):
    cluster = ReleasedSecureCluster(tmp_path, release, f"sam --token --run-as {USER}")
    with cluster:
        a = cluster.agent("a", samples.AGENT_RESOURCES, tasks_on_exit="keep").launch()
        b = cluster.start_agent("b", samples.AGENT_RESOURCES)
        a.ready()
        assert {source_of(daemon) for daemon in cluster.daemons} == {release.source}
        assert access(cluster, "sam") == [200, 200]

        # The daemons' own files still accept sam, and do not know alice.
        rights = f"--run-as {USER} --role * --role past"
        output_of(cluster, *f"security issue security user alice {rights}".split())
        output_of(cluster, *["security", "revoke", "security", "sam", "--apply"])
        identity = cluster.identity("alice")
        with JobClient(cluster.address, identity, timeout_s=LIMIT_S) as jobs:
            run_scenario(Scenario(cluster, jobs), a, b)
        # Otherwise the cluster takes the master's job scheduler for a task, and waits for it.
        assert a.stop() == 0


def run_scenario(scenario, a, b):
    """Start the work on the release, upgrade the master and then the agents, and finish it."""
    cluster, directory = scenario.cluster, scenario.directory

    # Agent b leaves before the upgrade, so that only the master's file has this task.
    failing = ["run", "--name", "failing", "--role", "past", "--host", "b", "--cpus", "0.5"]
    assert cluster.cli(*failing, "echo logged; exit 42", principal="alice").code == 42
    until(lambda: scenario.past()[0])
    assert b.stop() == 0

    (directory / "jobs.toml").write_text(JOBS.format(directory=directory))
    scenario.cli("job", "apply", "jobs.toml", env={"TOKEN": "secret"})
    script = f"echo $$ >> {directory}/run; {wait_for_file(directory / 'upgraded')}; cat running.txt"
    running = scenario.detach("running", "a", script)
    waiting = scenario.detach("waiting", "b", "cat waiting.txt")
    scenario.wait_for_job("web", state="running", ready=1)
    scenario.wait_for_job("once", last_result="succeeded")
    scenario.wait_for_job(running, running=1)
    until(lambda: scenario.lines("web.0") and scenario.lines("run") and scenario.ticks())

    starts = {name: scenario.lines(name) for name in ("web.0", "run", "once")}
    processes = [psutil.Process(int(starts[name][0].split()[0])) for name in ("web.0", "run")]
    replies, past = scenario.job_replies(running), scenario.past()
    policy = cluster.operator.security_policy()
    assert [record.task.name for record in past[0]] == ["failing"]
    assert past[1][0].cpu_hours > 0

    def assert_unchanged():
        scenario.wait_for_next_tick()
        scenario.wait_for_job("web", ready=1)
        assert all(process.is_running() and not gone(process.pid) for process in processes)
        assert {name: scenario.lines(name) for name in starts} == starts
        assert_retains(scenario.job_replies(running), replies)
        assert scenario.past() == past
        assert cluster.operator.security_policy() == policy
        assert (access(cluster, "alice"), access(cluster, "sam")) == ([200, 200], [401, 401])

    upgrade(cluster.master)
    cluster.wait_for_agent("a", "connected")
    assert_unchanged()
    old = cluster.agent_row("a").version
    findings = json.loads(cluster.cli("doctor", "--json").out)
    assert f"runs {old}, but the leader runs {VERSION}" in {each["message"] for each in findings}

    upgrade(a)
    assert_unchanged()
    assert cluster.agent_row("a").version == VERSION

    # The stored secret and upload reach tasks that start after the upgrade.
    scenario.cli("job", "scale", "web", "2", "--wait")
    until(lambda: scenario.lines("web.1"))
    assert scenario.lines("web.1")[0].endswith(" secret")
    start_current(b)
    (directory / "upgraded").touch()
    for name, job in {"running": running, "waiting": waiting}.items():
        scenario.wait_for_job(job, state="succeeded")
        assert scenario.cli("job", "logs", job) == f"upload of {name}\n"
    assert scenario.cli("logs", "failing") == "logged\n"

    # The release's security directory can still change the policy.
    output_of(cluster, *["security", "revoke", "security", "alice", "--apply"])
    assert access(cluster, "alice") == [401, 401]

    admin = cluster.identity("admin")
    with JobClient(cluster.address, admin, timeout_s=LIMIT_S) as jobs:
        for name in ("web", "ticks"):
            jobs.request("DELETE", f"/jobs/{name}")
        until(lambda: len(jobs.request("GET", "/jobs")["jobs"]) == 3)
    assert {name: scenario.lines(name) for name in starts} == starts
    ticks = scenario.ticks()
    assert ticks == sorted(set(ticks))
    assert {(time_s - ticks[0]) % 2 for time_s in ticks} == {0}
