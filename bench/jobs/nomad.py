"""Run a one-node Nomad cluster with the raw_exec driver.

Start it only in the private namespaces that `isolation()` provides.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from bench.jobs.common import wait
from bench.processes import LOOPBACK, ROOT, BenchFailed, Processes

_PORT: Final = 4646
_TASK_MHZ: Final = 100
_CGROUPS: Final = Path("/sys/fs/cgroup")


def _cgroups() -> list[Path]:
    return [*_CGROUPS.glob("nomad.slice"), *{each.resolve() for each in _CGROUPS.glob("*/nomad")}]


def unavailable() -> str:
    """Return why Nomad cannot be measured, or an empty string."""
    if shutil.which("nomad") is None:
        return "it is not on the PATH"
    if os.geteuid():
        return "it needs root"
    return "another Nomad has cgroups on this machine" if _cgroups() else ""


@contextlib.contextmanager
def isolation() -> Iterator[list[str]]:
    """Yield a command prefix that runs Nomad in private namespaces. Remove its cgroups on exit."""
    before = set(_cgroups())
    try:
        yield [str(ROOT / "tools/isolated.sh"), "unshare", "--pid", "--kill-child", "--mount-proc"]
    finally:
        for root in set(_cgroups()) - before:
            for directory, _, _ in os.walk(root, topdown=False):
                Path(directory).rmdir()


class Nomad:
    """A Nomad development agent with a fixed capacity and no contact with external services."""

    def __init__(self, running: Processes, slots: int, *, logs: bool) -> None:
        self._logs = logs
        client = {
            "network_interface": "lo",
            "cpu_total_compute": slots * _TASK_MHZ,
            # Avoid Nomad's garbage collection, which would slow its launches.
            "gc_max_allocs": 100_000,
            "gc_disk_usage_threshold": 100,
            "options": {
                "driver.allowlist": "raw_exec",
                "fingerprint.denylist": "consul,vault,env_aws,env_azure,env_digitalocean,env_gce",
            },
        }
        consul = dict.fromkeys(("auto_advertise", "client_auto_join", "server_auto_join"), False)
        config = running.directory / "nomad.json"
        settings = {"log_level": "WARN", "disable_update_check": True}
        config.write_text(json.dumps({**settings, "client": client, "consul": consul}))
        env = {"TMPDIR": str(running.directory)}
        process = running.start("nomad", ["nomad", "agent", "-dev", f"-config={config}"], env)
        wait("Nomad", lambda: process.poll() is not None or self._is_ready())
        if process.poll() is not None:
            raise BenchFailed(f"Nomad did not start:\n{running.log_tail('nomad')}")

    def submit(self, name: str, kind: str, count: int, script: str) -> None:
        task = {
            "Name": name,
            "Driver": "raw_exec",
            "Config": {"command": "/bin/sh", "args": ["-c", script]},
            "Resources": {"CPU": _TASK_MHZ, "MemoryMB": 32},
            "LogConfig": {"Disabled": not self._logs, "MaxFiles": 1},
        }
        group = {"Name": name, "Count": count, "Tasks": [task], "EphemeralDisk": {"SizeMB": 20}}
        # Nomad adds random jitter to the restart delay, so measure replacement without a delay.
        group["RestartPolicy"] = {"Delay": 0}
        self._call("POST", "jobs", {"Job": {"ID": name, "Type": kind, "TaskGroups": [group]}})

    def running(self, name: str) -> int:
        return int(self._call("GET", f"job/{name}/summary")["Summary"][name]["Running"])

    def succeeded(self, name: str) -> int:
        return int(self._call("GET", f"job/{name}/summary")["Summary"][name]["Complete"])

    def _is_ready(self) -> bool:
        try:
            nodes = self._call("GET", "nodes")
        except OSError, BenchFailed:
            return False
        return any(node["Status"] == "ready" and "raw_exec" in node["Drivers"] for node in nodes)

    def _call(self, method: str, path: str, body: object = None) -> Any:
        with contextlib.closing(http.client.HTTPConnection(LOOPBACK, _PORT, 120)) as connection:
            connection.request(method, f"/v1/{path}", json.dumps(body) if body else None)
            reply = connection.getresponse()
            if reply.status != 200:
                raise BenchFailed(f"Nomad: {path}: {reply.read().decode()}")
            return json.load(reply)
