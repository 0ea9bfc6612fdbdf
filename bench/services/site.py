"""A cluster whose master and agents each have a network namespace."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import subprocess
from pathlib import Path
from typing import Any, Final

import tomlkit

from bench.jobs.common import TIMEOUT_S
from bench.processes import BenchFailed, Processes
from tests.kit.chaos.hosts import Host, Network

_HTTP_PORT: Final = 5050


def enter(host: Host) -> list[str]:
    """Return the prefix that runs a command on a host."""
    return ["nsenter", f"--net=/proc/{os.getpid()}/fd/{host.namespace}"]


class Site:
    """Real daemons on hosts that one switch connects."""

    def __init__(self, running: Processes) -> None:
        self.running, self._network = running, running.enter(Network())
        self.head = self._network.host("master")
        flags = "--insecure", "--ip", self.head.address, "--http-port", str(_HTTP_PORT)
        self.master, address = running.daemon("master", *flags, prefix=enter(self.head))
        self.address = f"{self.head.address}:{address.partition(':')[2]}"
        self.agents: dict[Host, subprocess.Popen[bytes]] = {}

    def add_agent(self, *flags: str) -> Host:
        host = self._network.host(f"agent-{len(self.agents)}")
        route = "ip", "route", "add", "default", "via", self.head.address
        subprocess.run([*enter(host), *route], check=True)
        host.inside(lambda: Path("/proc/sys/net/ipv4/ip_forward").write_text("1"))
        own = "--ip", host.address, "--hostname", host.address, "--master", self.address
        more = "--insecure", "--resources", "cpus:8;mem:4096", "--tasks-on-exit", "end"
        self.agents[host] = self.running.daemon(host.name, *own, *more, *flags, prefix=enter(host))[
            0
        ]
        return host

    def cli(self, *args: str, **env: str) -> str:
        """Run a `mesos-py` command, and return its output. Raises BenchFailed."""
        done = subprocess.run(
            [*enter(self.head), *self.running.command, *args],
            env={**os.environ, "MESOS_PY_MASTER": self.address, **env},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        if done.returncode:
            raise BenchFailed(f"mesos-py {' '.join(args)}: {done.stdout}{done.stderr}")
        return done.stdout

    def apply(self, *jobs: dict[str, Any], **env: str) -> None:
        """Apply jobs, and wait for their updates."""
        file = self.running.directory / "jobs.toml"
        file.write_text(tomlkit.dumps({"job": list(jobs)}))
        self.cli("job", "apply", str(file), "--wait", **env)

    def post(self, job: dict[str, Any]) -> None:
        """Apply a job with one request, without starting a command."""
        with contextlib.closing(http.client.HTTPConnection(self.head.address, _HTTP_PORT)) as link:
            self.head.inside(link.connect)
            headers = {"Content-Type": "application/json"}
            link.request("POST", "/jobs/v1/jobs", json.dumps({"job": job}), headers)
            if (reply := link.getresponse()).status >= http.HTTPStatus.BAD_REQUEST:
                raise BenchFailed(reply.read().decode())

    def status(self, name: str) -> Any:
        return json.loads(self.cli("job", "status", name, "--json"))

    def address_of(self, name: str) -> tuple[str, int]:
        """Return the stable address of a service's first port."""
        ip, _, port = next(iter(self.status(name)["addresses"].values())).partition(":")
        return ip, int(port)
