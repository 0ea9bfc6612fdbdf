"""JSON keys, metric names and routes that a live cluster reports in a fixed scenario."""

import json
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from tests.compat import live, release, samples, snapshot
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.local import environment
from tests.kit.waiting import until

_COMMON_PATHS = ("/flags", "/metrics/snapshot", "/state", "/system/stats.json", "/version")
_SANDBOX = "/frameworks/remote/executors/sleeper/runs/latest"
_PATHS = {
    "master": (
        "/frameworks",
        "/maintenance/schedule",
        "/maintenance/status",
        "/quota",
        "/roles",
        "/slaves",
        "/state-summary",
        "/tasks",
        "/weights",
    ),
    "agent": (
        "/containers",
        "/monitor/statistics",
        "/files/remote/sleeper/latest/",
        f"/files/browse?path={_SANDBOX}",
        f"/files/read?path={_SANDBOX}/stdout&offset=0",
    ),
}
_COMMANDS = (
    "agents",
    "explain",
    "frameworks",
    "maintenance status",
    "offers",
    "reservations",
    "roles",
    "roles show db",
    "tasks --all",
    "top --once --interval 0.2s",
    "version",
    "volume list",
)
# Since 0.3.0.
_JOBS = """
[[job]]
name = "web"
type = "service"
command = "exec sleep 600"
cpus = 0.1
ports = [{ name = "http" }]
health = { command = "true", delay = "0s" }
update = { stable_for = "0s" }

[[job]]
name = "nightly"
type = "batch"
command = "true"
cpus = 0.1
schedule = { cron = "@yearly" }
"""
_JOB_COMMANDS = (
    "job endpoints",
    "job export web",
    "job history nightly",
    "job history web",
    "job status",
    "job status nightly",
    "job status web",
    "tasks --since 1h",
    "usage",
)
_JOB_PATHS = (
    "/jobs/v1/endpoints?format=prometheus",
    "/jobs/v1/jobs",
    "/jobs/v1/jobs/web",
    "/v2/apps",
    "/v2/apps/web",
    "/v2/apps/web/versions",
    "/v2/info",
    "/v2/leader",
    "/v2/tasks",
)
# Since 0.4.0.
_SUBMISSION_COMMANDS = ("calendar list", "job submissions", "job submissions 1")
_SUBMISSION_PATHS = ("/jobs/v1/submissions", "/jobs/v1/volumes", "/v2/groups", "/v2/queue")
_RDD_DRIVER = """
import http.client, urllib.parse
from frameworks.rdd import SparkConf, SparkContext
with SparkContext("local[1]", "ui", conf=SparkConf().set("spark.ui.port", "0")) as context:
    address = urllib.parse.urlsplit(context.uiWebUrl).netloc
    def read_api(_):
        connection = http.client.HTTPConnection(address)
        connection.request("GET", "/api")
        return connection.getresponse().read().decode()
    data = context.parallelize([1], 1).cache()
    data.count()
    print(data.map(read_api).collect()[0])  # From within a task, so that one is listed.
"""
# Entries whose presence depends on the kernel or on timing.
_UNSTABLE = re.compile(
    r"container_io_|CPU_MILLISECONDS|completed_(frameworks|executors)\.|^refusals\."
    r"|frameworks_removed|offers_declined|(guarantee|mapreduce_\w+)\{"
)


def collect(directory: Path, python: str, version: str = release.LATEST) -> dict[str, set[str]]:
    """Run the scenario of `version` under `python` and return the names in each response."""
    cluster = Cluster(directory, http_port_file=str(directory / "http.port"))
    live.use_python(cluster.master, python)
    with cluster:
        live.use_python(cluster.agent("a", samples.AGENT_RESOURCES), python).start()
        found = _mapreduce(cluster, python) | _daemons(cluster, python)
        found["rdd /api"] = _keys(live.run_python(cluster, python, "-c", _RDD_DRIVER))
        if version in release.versions_since("0.3.0"):
            found |= _jobs(cluster, python)
        if version in release.versions_since("0.4.0"):
            found |= _submissions(cluster, python)
    return found


def record(version: str) -> None:
    """Write the snapshot of the names that the release reports in each of three runs."""
    with tempfile.TemporaryDirectory() as installation:
        python = release.install(Path(installation), version).python
        runs = [
            collect(Path(tempfile.mkdtemp(dir=installation)), python, version) for _ in range(3)
        ]
    common = {name: set.intersection(*(run[name] for run in runs)) for name in runs[0]}
    snapshot.write(
        version,
        "responses",
        {name: [e for e in entries if not _UNSTABLE.search(e)] for name, entries in common.items()},
    )


def _daemons(cluster: Cluster, python: str) -> dict[str, set[str]]:
    for command in samples.OPERATOR_COMMANDS:
        live.cli(cluster, command)
    ports = {
        "master": int((cluster.directory / "http.port").read_text()),
        "agent": cluster.agent_row("a").agent_info.http_port,
    }
    found = {}
    with live.remote_scheduler(cluster, python) as scheduler:
        scheduler.launch("failing", "a", "exit 3")
        scheduler.launch("sleeper", "a", "exec sleep 600", "orders")
        scheduler.launch("executor", "a")
        cluster.wait_for_history("remote")
        with Framework(cluster.address, "holder") as holder:
            until(lambda: any(r.name == "ports" for o in holder.live_offers() for r in o.resources))
            until(lambda: "master/guarantees_told" in cluster.metrics())
            for command in _COMMANDS:
                found[f"mesos-py {command}"] = _keys(live.cli(cluster, f"{command} --json", python))
            for daemon, port in ports.items():
                for path in (*_COMMON_PATHS, *_PATHS[daemon]):
                    found[f"{daemon} {path}"] = _keys(live.get(port, path))
                found[f"{daemon} /metrics"] = _metrics(live.get(port, "/metrics"))
                found[f"{daemon} routes"] = {
                    process["id"] + endpoint["name"]
                    for process in json.loads(live.get(port, "/help?format=json"))["processes"]
                    for endpoint in process["endpoints"]
                }
    return found


def _jobs(cluster: Cluster, python: str) -> dict[str, set[str]]:
    path = cluster.directory / "jobs.toml"
    path.write_text(_JOBS)
    live.cli(cluster, f"job apply {path} --wait")
    found = {}
    for command in ("job start nightly --wait", "job scale web 2 --wait", *_JOB_COMMANDS):
        found[f"mesos-py {command}"] = _keys(live.cli(cluster, f"{command} --json", python))
    # Its exit status depends on the host.
    doctor = subprocess.run(
        [python, "-m", "mesos_py.cli", "doctor", "--json", "--master", cluster.address],
        cwd=cluster.directory,
        env=environment(),
        stdout=subprocess.PIPE,
        text=True,
    )
    found["mesos-py doctor"] = _keys(doctor.stdout)
    port = int((cluster.directory / "http.port").read_text())
    found |= {f"master {path}": _keys(live.get(port, path)) for path in _JOB_PATHS}
    metrics = _metrics(live.get(port, "/metrics"))
    found["master /metrics of jobs"] = {name for name in metrics if "job" in name}
    return found


def _submissions(cluster: Cluster, python: str) -> dict[str, set[str]]:
    backup = cluster.directory / "cluster.backup"
    for command in (
        "run --detach --cpus 0.1 --time-limit 1h true",
        "job wait 1",
        "calendar create course --role db --resources cpus:1 --start +9h --duration 1h",
        f"registry backup {backup}",
    ):
        live.cli(cluster, command, python)
    commands = {each: each for each in _SUBMISSION_COMMANDS}
    commands["registry inspect"] = f"registry inspect {backup}"
    port = int((cluster.directory / "http.port").read_text())
    return {f"master {path}": _keys(live.get(port, path)) for path in _SUBMISSION_PATHS} | {
        f"mesos-py {name}": _keys(live.cli(cluster, f"{command} --json", python))
        for name, command in commands.items()
    }


def _mapreduce(cluster: Cluster, python: str) -> dict[str, set[str]]:
    directory = cluster.directory
    (directory / "input").write_text("line\n")
    with live.tracker(cluster, python) as port:
        tracker = f"--tracker 127.0.0.1:{port}"
        run = f"-m mesos_py.cli mapreduce run {tracker} -input input -output output -mapper cat"
        live.run_python(cluster, python, *run.split(), "-numReduceTasks", "0")
        until(lambda: len(list(directory.glob("state/history/job_*.json"))) == 2)
        job = next(directory.glob("state/history/job_*.json")).name.partition(".")[0]
        found = {"tracker /metrics": _metrics(live.get(port, "/metrics"))}
        for path in ("/v1/tracker", "/v1/jobs", "/v1/jobs/JOB", "/v1/jobs/JOB/tasks"):
            found[f"tracker {path}"] = _keys(live.get(port, path.replace("JOB", job)))
        for command, flags in {
            "jobs": f"--all {tracker}",
            "status": f"{job} --all {tracker}",
            "history": f"--state {directory}/state",
        }.items():
            output = live.cli(cluster, f"mapreduce {command} {flags} --json", python)
            found[f"mesos-py mapreduce {command}"] = _keys(output)
    return found


def _keys(text: str) -> set[str]:
    """List the path of every key in a JSON document; array indices are omitted."""

    def walk(value: object, prefix: str) -> Iterator[str]:
        if isinstance(value, list):
            for item in value:
                yield from walk(item, prefix)
        elif isinstance(value, dict):
            for key, item in value.items():
                yield prefix + key
                yield from walk(item, f"{prefix}{key}.")

    return set(walk(json.loads(text), ""))


def _metrics(text: str) -> set[str]:
    found = set()
    for family in text_string_to_metric_families(text):
        if family.name.startswith("mesos_py") and not family.name.endswith("_created"):
            found.add(f"{family.name} {family.type}")
            found |= {f"{family.name}{{{label}}}" for s in family.samples for label in s.labels}
    return found
