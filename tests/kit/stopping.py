"""The table of causes for which a task is stopped, to be run on each runtime."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from frameworks.jobs.client import JobClient
from mesos_py.model.task_states import TASK_KILLING
from tests.kit.cluster import Cluster
from tests.kit.waiting import until

RESOURCES = "cpus:2;mem:2048;disk:100"
# Images have no Python, so the program and its worker are shell scripts that wait in `wait`.
WORKER = """
trap 'sleep 0.4; echo worker finished; exit' $SIGNAL
{ echo ready; exec sleep 1000; } & wait
"""
PROGRAM = """
save() { echo saving; sleep 0.3; kill -0 $worker && echo saved with its worker; exit 0; }
trap save $SIGNAL
trap 'echo noticed' USR1
sh -c "$WORKER" & worker=$!
while :; do wait; done
"""
# A script that neither traps the signal nor uses `exec`.
WRAPPER = 'sh -c "$PROGRAM"; echo the script went on'
STOPPED = ["ready", "saving", "saved with its worker", "worker finished"]


class StoppingHost:
    """A cluster with one agent. `fields` are the job fields that select the runtime."""

    def __init__(self, cluster: Cluster, client: JobClient, fields: dict[str, object]) -> None:
        self.cluster, self.client, self.fields = cluster, client, fields

    def apply(self, name: str, handled: str = "USR2", **fields: object) -> None:
        """Apply a job whose program handles a signal. A field that is None is left out."""
        env = {"WORKER": WORKER, "PROGRAM": PROGRAM, "SIGNAL": handled}
        job = {"name": name, "type": "batch", "command": WRAPPER, "cpus": 2, "env": env}
        job |= {"kill_signal": handled, "kill_grace": "5m", **self.fields, **fields}
        given = {key: each for key, each in job.items() if each is not None}
        self.client.request("POST", "/jobs", body={"job": given})

    def start(self, name: str, handled: str = "USR2", **fields: object) -> dict[str, str]:
        """Apply a job, and return its task once the program is ready."""
        self.apply(name, handled, **fields)
        found = []

        def is_ready() -> bool:
            status = self.status(name)
            found[:] = [each for each in status["tasks"] if each["ready"]] or status["ended"]
            return bool(found and self.output(found[0]))

        until(is_ready)
        return found[0]

    def status(self, name: str) -> dict:
        return self.client.request("GET", f"/jobs/{name}")

    def cli(self, *args: str) -> None:
        ended = self.cluster.cli(*args)
        assert ended.code == 0, ended

    def output(self, task: dict[str, str]) -> list[str]:
        pattern = f"agents/*/frameworks/*/executors/{task['task_id']}/runs/latest/stdout"
        files = self.cluster.agents[0].work_dir.glob(pattern)
        return next((file.read_text().splitlines() for file in files), [])

    def output_at_end(self, task: dict[str, str]) -> list[str]:
        """Return what the task has printed by the time that the master lists it as ended."""
        until(lambda: self.cluster.task(task["framework_id"], task["task_id"]).ended_time)
        return self.output(task)

    def delete_jobs(self) -> None:
        for job in self.client.request("GET", "/jobs")["jobs"]:
            self.cli("job", "delete", job["name"], "--wait")


@contextmanager
def stopping_host(
    directory: Path, fields: dict[str, object], flags: dict[str, str]
) -> Iterator[StoppingHost]:
    master = {"revocation_grace": "0s", "revocation_kill_grace": "5m"}
    with Cluster(directory, **master) as cluster, JobClient(cluster.address) as client:
        agent = cluster.start_agent("a", RESOURCES, **flags | {"tasks_on_exit": "keep"})
        host = StoppingHost(cluster, client, fields)
        try:
            yield host
            host.delete_jobs()
        finally:
            # Unlike SIGTERM, SIGINT ends the tasks.
            agent.process.send_signal(signal.SIGINT)
            agent.wait()


class StoppingContract:
    """The tests that every runtime passes. A subclass provides the fixture `host`."""

    def test_every_cause_gives_the_program_its_signal_before_its_worker(self, host):
        task = host.start("killed")
        host.cli("kill", task["task_id"])
        assert host.output_at_end(task) == STOPPED

        task = host.start("limited", timeout="4s", timeout_notice="1s")
        assert host.output_at_end(task) == ["ready", "noticed", *STOPPED[1:]]
        until(lambda: host.status("limited")["ended"])
        assert host.status("limited")["ended"][0]["exit_code"] == 124
        assert "SIGUSR2 went to sh" in host.status("limited")["ended"][0]["message"]

        task = host.start(
            "deaf", command="echo ready; sleep 1000", timeout="2s", timeout_notice="1s"
        )
        until(lambda: host.status("deaf")["ended"])
        assert host.status("deaf")["ended"][0]["exit_code"] == 124

        # This script waits for a worker that it does not signal.
        waits = 'trap "wait; exit" $SIGNAL; sh -c "$WORKER" & wait'
        task = host.start("all", command=waits, kill_mode="all", kill_grace="1h")
        host.cli("kill", task["task_id"])
        assert host.output_at_end(task) == ["ready", "worker finished"]

        task = host.start("preempted")
        host.cli("run", "--priority", "5", "--cpus", "2", "true")
        assert host.output_at_end(task) == STOPPED
        host.delete_jobs()

        task = host.start("updated", type="service", cpus=1, update={"stable_for": "0s"})
        host.cli("job", "restart", "updated")
        assert host.output_at_end(task) == STOPPED
        host.delete_jobs()

        task = host.start("torn-down", role="other")
        host.cli("teardown", task["framework_id"])
        assert host.output_at_end(task) == STOPPED
        host.delete_jobs()

        task = host.start("drained")
        host.cli("drain", "a", "--force")
        assert host.output_at_end(task) == STOPPED

    @pytest.mark.extended
    @pytest.mark.parametrize(
        "command",
        [
            ["sh", "-c", 'eval "$PROGRAM"'],
            'sh -c "$PROGRAM" & wait',
            'sh -c "$PROGRAM" | cat',
            'trap : TERM; sh -c "$PROGRAM"; exit',
            'sh -c "$PROGRAM" >/dev/stdout; exit',
        ],
    )
    def test_wrapper_leaves_the_program_its_sigterm_and_grace(self, host, command):
        task = host.start("wrapped", "TERM", command=command, kill_signal=None)

        host.cli("kill", task["task_id"])

        assert host.output_at_end(task) == STOPPED

    def test_signal_reaches_only_the_program_and_a_stop_survives_an_agent_restart(self, host):
        # Without a worker to wait for, the stop would be over before the restart.
        command = '(trap "" TERM; exec sleep 1000) & ' + WRAPPER
        task = host.start("stubborn", "TERM", command=command)
        host.cli("job", "signal", "stubborn", "usr1")
        until(lambda: "noticed" in host.output(task))

        host.cli("kill", task["task_id"])
        until(lambda: "worker finished" in host.output(task))
        agent = host.cluster.agents[0]
        agent.kill()
        agent.start()
        host.cluster.wait_for_agent("a", "connected")
        assert host.cluster.task(task["framework_id"], task["task_id"]).state == TASK_KILLING
        host.cli("kill", "--grace", "0s", task["task_id"])

        assert host.output_at_end(task) == ["ready", "noticed", *STOPPED[1:]]

    @pytest.mark.extended
    def test_stop_keeps_its_order_after_the_warden_has_died(self, host):
        task = host.start("orphaned")
        agent = host.cluster.agents[0]
        children = psutil.Process(agent.process.pid).children()
        next(each for each in children if "agent.containers.warden" in each.cmdline()).kill()
        until(lambda: "adopted the lost warden" in agent.log)

        host.cli("kill", task["task_id"])

        assert host.output_at_end(task) == STOPPED
