"""Every listing gives a run the same state, also during an outage and after a master restart."""

import json
import re
import socket
import subprocess
import sys
from contextlib import ExitStack
from urllib.request import Request, urlopen

from frameworks.jobs.client import JobClient, RunState
from tests.kit.cluster import Cluster
from tests.kit.waiting import LIMIT_S

# Each run is named after its state, and has the number of its position here.
SLURM_STATES = {
    "succeeded": "COMPLETED",
    "failed": "FAILED",
    "cancelled": "CANCELLED",
    "stopping": "COMPLETING",
    "running": "RUNNING",
    "out of contact": "RUNNING",
    "starting": "PENDING",
    "waiting": "PENDING",
    "held": "PENDING",
}
ALL = dict(enumerate(SLURM_STATES, 1))
UNFINISHED = {number: state for number, state in ALL.items() if number > 3}
WITH_TASKS = {number: state for number, state in ALL.items() if number < 8}


def output(cluster, *words, code=0):
    ended = cluster.cli(*words)
    assert ended.code == code, ended
    return ended.out.decode()


def table(text):
    """Return the STATE column of a table, by the submission number in its NUMBER column."""
    rows = [re.split(r" {2,}", line.strip()) for line in text.splitlines()]
    head, *rows = rows[next(n for n, row in enumerate(rows) if "STATE" in row) :]
    number, state = head.index("NUMBER"), head.index("STATE")
    return {int(row[number].partition("_")[0]): row[state] for row in rows}


def slurm(cluster, *words):
    path = f"{cluster.directory}/bin:{sys.prefix}/bin"
    env = {"PATH": path, "MESOS_PY_MASTER": cluster.address}
    text = subprocess.check_output(words, env=env, text=True, timeout=LIMIT_S)
    return {int(number): rest for number, _, rest in (e.partition("|") for e in text.split())}


def console(cluster, page):
    port = (cluster.directory / "console-port").read_text().strip()
    headers = {"X-Requested-With": "mesos-py-console"}
    request = Request(f"http://127.0.0.1:{port}/ui/api/{page}", headers=headers)
    with urlopen(request, timeout=LIMIT_S) as reply:
        return json.load(reply)


def check_listings(cluster, *, queue_code):
    queue = output(cluster, "queue", code=queue_code)
    assert table(queue) == UNFINISHED
    assert re.search(r"far is disconnected, and counts as unreachable in \d+ s", queue)
    assert table(output(cluster, "job", "status")) == ALL
    assert table(output(cluster, "job", "submissions")) == ALL
    tasks = cluster.cli("tasks", "--all")
    assert table(tasks.out.decode()) == WITH_TASKS
    assert "1 waiting and 1 held indices have no task yet" in tasks.err

    expected = {number: SLURM_STATES[state] for number, state in ALL.items()}
    found = slurm(cluster, "squeue", "-h", "-t", "all", "-o", "%i|%T|%r")
    assert {number: text.partition("|")[0] for number, text in found.items()} == expected
    assert (found[6], found[9]) == ("RUNNING|NodeDown", "PENDING|JobHeldUser")
    # Slurm's accounting has no state COMPLETING.
    assert slurm(cluster, "sacct", "-nPX", "-o", "JobID,State") == expected | {4: "CANCELLED"}

    def states(rows, key):
        return {int(row[key]): row["run_state"] for row in rows["rows"]}

    assert states(console(cluster, "home")["mine"], "number") == UNFINISHED
    assert {each["number"]: each["state"] for each in console(cluster, "runs")["rows"]} == ALL
    assert {n: console(cluster, f"run?number={n}")["run_state"] for n in ALL} == ALL


def test_all_listings_agree_in_every_state_during_an_outage_and_after_a_master_restart(tmp_path):
    def run(command, *options, host="near"):
        output(cluster, "run", "--detach", "--cpus=0.1", f"--host={host}", *options, command)

    def wait_for(states):
        def current():
            listed = client.submissions(states).submissions
            return {each.number: each.run_state for each in listed}

        cluster.wait_until(lambda: current() == states)

    assert set(SLURM_STATES) == set(RunState)
    stay = f"until [ -e {tmp_path}/gate ]; do sleep 0.2; done"
    flags = {"http_port_file": str(tmp_path / "console-port"), "agent_reregister_timeout": "1h"}
    with (
        Cluster(tmp_path, **flags) as cluster,
        JobClient(cluster.address) as client,
        # A server that never answers keeps a download, and therefore a task, from starting.
        socket.create_server(("127.0.0.1", 0)) as silent,
        ExitStack() as stack,
    ):
        # Without this, a failure would leave the agent waiting for the task that ignores SIGTERM.
        stack.callback((tmp_path / "gate").touch)
        _, far = cluster.start_agents("near", "far")
        output(cluster, "slurm", "install", str(tmp_path / "bin"))
        run("true")
        run("false")
        run(stay)
        run(f"trap '' TERM; touch {tmp_path}/trapped; {stay}", "--kill-grace=30m")
        run(stay)
        run(stay, host="far")
        run("true", "--uri", f"http://127.0.0.1:{silent.getsockname()[1]}/input")
        run("true", "--after=5")
        run("true", "--hold")
        wait_for(dict.fromkeys([3, 4, 5, 6], "running"))
        cluster.wait_until((tmp_path / "trapped").exists)
        output(cluster, "job", "cancel", "3", "4")
        far.kill()
        wait_for(ALL)
        cluster.wait_until(lambda: len(cluster.operator.tasks()) == len(WITH_TASKS))

        check_listings(cluster, queue_code=0)
        shown = sorted(row["run_state"] for row in console(cluster, "tasks")["rows"])
        assert shown == sorted(WITH_TASKS.values())

        cluster.restart_master()
        cluster.wait_for_agent("near", "connected")
        wait_for(ALL)

        # The queue is incomplete, because other frameworks may have tasks on the absent agent.
        check_listings(cluster, queue_code=5)

        far.start()
        output(cluster, "job", "cancel", "7", "9")
        (tmp_path / "gate").touch()
        cluster.wait_until(lambda: not client.submissions(active=True).submissions)
