"""Send requests through HAProxy during an update, a rollback, and a master failover mid-update."""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import Callable
from typing import Any, Final

from bench.failover.election import ZooKeeperMasters
from bench.jobs.common import SESSION_S, apply, leader_of, status, wait
from bench.processes import LOOPBACK, BenchFailed, Processes
from bench.report import step
from bench.webfarm.load import Load
from examples.haproxy_sync import ask
from frameworks.jobs.client import JobClient

INSTANCES: Final = 4
_SERVER: Final = f"exec {sys.executable} -m http.server --bind $HOST $PORT"
# HAProxy runs without retries or health checks, so that a stale endpoint shows up as a failed
# request.
_CONFIG: Final = """\
global
    stats socket {socket} mode 600 level admin
listen web
    bind {address}
    mode http
    retries 0
    timeout connect 20s
    timeout client 20s
    timeout server 20s
    server-template instance 20 127.0.0.1:1 disabled
"""


class Site:
    """A service on three masters and two agents, behind HAProxy."""

    def __init__(self, running: Processes, quick: bool) -> None:
        self._masters = ZooKeeperMasters(SESSION_S)
        self._url = self._masters.start(running)
        for number in (1, 2):
            ports = f"cpus:4;mem:1024;ports:[{21 + number}000-{21 + number}999]"
            flags = "--hostname", LOOPBACK, "--resources", ports, "--tasks-on-exit", "end"
            running.daemon(f"agent-{number}", "--master", self._url, *flags)
        self._client = running.enter(JobClient(self._url))
        self._policy = {"stable_for": "1s", "surge": 2} if quick else {}
        self._apply("1")
        self._expect("complete")
        self.port = self._start_haproxy(running)

    def _start_haproxy(self, running: Processes) -> int:
        with socket.create_server((LOOPBACK, 0)) as probe:
            port: int = probe.getsockname()[1]
        config, control = running.directory / "haproxy.cfg", running.directory / "haproxy.sock"
        config.write_text(_CONFIG.format(socket=control, address=f"{LOOPBACK}:{port}"))
        running.start("haproxy", ["haproxy", "-db", "-f", str(config)])
        wait("HAProxy", control.exists)
        argv = [sys.executable, "-m", "examples.haproxy_sync", "web", "http", str(control), "web"]
        running.start("sync", argv, {"MESOS_PY_MASTER": self._url})
        wait("servers", lambda: ask(str(control), "show stat").count(",no check,") == INSTANCES)
        return port

    def update(self) -> None:
        self._apply("2")
        self._expect("complete")

    def roll_back(self) -> None:
        """Apply a version that fails only at the last instance, so that all others roll back."""
        self._apply("3", f"test $MESOS_PY_INSTANCE -lt {INSTANCES - 1} && {_SERVER}")
        self._expect("rolled_back")

    def fail_over(self) -> None:
        self._apply("4")
        wait("the first new instance", lambda: self._progress()["updated"])
        self._masters.kill(leader_of(self._url))
        self._expect("complete")

    def _apply(self, release: str, command: str = _SERVER) -> None:
        apply(
            self._client,
            name="web",
            type="service",
            command=command,
            instances=INSTANCES,
            env={"RELEASE": release},
            ports=[{"name": "http"}],
            health={"http": "/"},
            update=self._policy,
        )

    def _progress(self) -> Any:
        return status(self._client, "web")["update"]

    def _expect(self, state: str) -> None:
        wait("the update", lambda: self._progress()["end_time"], 0.2)
        if (update := self._progress())["state"] != state:
            raise BenchFailed(f"expected an update that is {state}: {update}")


@step
def measure(running: Processes, quick: bool) -> dict[str, Load]:
    """Send traffic during an update, a rollback and a failover. Return each phase's results."""
    site, per_s = Site(running, quick), 20 if quick else 200
    phases = {"update": site.update, "rollback": site.roll_back, "failover": site.fail_over}
    return {name: asyncio.run(_under_load(site.port, per_s, each)) for name, each in phases.items()}


async def _under_load(port: int, per_s: int, phase: Callable[[], None]) -> Load:
    load = Load(port)
    load.per_s = per_s
    sending = asyncio.create_task(load.run())
    try:
        await asyncio.to_thread(phase)
    finally:
        load.stop()
        await sending
    return load
