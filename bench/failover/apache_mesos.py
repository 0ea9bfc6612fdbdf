"""Failover time of Apache Mesos, for comparison.

A user-supplied script runs the cluster (see `MesosCluster`). The framework is a raw v1 HTTP client
that polls all masters, so the result excludes any client library's detection delay.
"""

from __future__ import annotations

import http.client
import json
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from bench.processes import LOOPBACK, BenchFailed, Processes
from tests.kit.zookeeper import Ensemble

AGENTS: Final = 2
_MASTERS: Final = 3
_SCHEDULER: Final = "/api/v1/scheduler"
_RETRY_S: Final = 0.02
_TIMEOUT_S: Final = 60.0


class MesosCluster:
    """Three Mesos masters and two agents, run by an external script.

    The script is called as `PROGRAM --zk URL --masters N --zk-session S --agents N --port P
    --agent-port P`. When ready, it prints one JSON line with a `masters` list whose items have an
    `endpoint`. It reads `kill master N` and `start master N` from stdin, responds to each with one
    line, and stops the cluster on SIGTERM.
    """

    def __init__(self, program: Path, running: Processes, session_s: float) -> None:
        zookeeper = running.enter(Ensemble(running.directory / "zookeeper"))
        argv = [sys.executable, str(program), "--zk", zookeeper.url("/peer")]
        argv += ["--masters", str(_MASTERS), "--zk-session", f"{session_s:g}"]
        argv += ["--agents", str(AGENTS), "--port", str(_free_port())]
        argv += ["--agent-port", str(_free_port()), "--resources", "cpus:1;mem:128"]
        self._process = subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        running.enter(closing(self))
        self._masters = json.loads(self._read_line())["masters"]

    def close(self) -> None:
        self._process.send_signal(signal.SIGTERM)
        self._process.communicate(timeout=30)

    def _read_line(self) -> str:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            raise BenchFailed("the --peer script exited unexpectedly")
        return line

    def wait_for_offer(self, framework_id: str | None) -> tuple[float, str, int]:
        """Subscribe and wait for an offer; return (offer time, framework ID, leader index)."""
        deadline_s = time.monotonic() + _TIMEOUT_S
        while time.monotonic() < deadline_s:
            for number, master in enumerate(self._masters):
                try:
                    with closing(_subscribe(master["endpoint"], framework_id)) as response:
                        if response.status != http.client.OK:
                            continue
                        for event in _events(response):
                            if event["type"] == "SUBSCRIBED":
                                framework_id = event["subscribed"]["framework_id"]["value"]
                            if event["type"] == "OFFERS":
                                assert framework_id is not None
                                return time.monotonic(), framework_id, number
                except OSError, http.client.HTTPException:
                    continue
            time.sleep(_RETRY_S)
        raise BenchFailed(f"Apache Mesos sent no offer within {_TIMEOUT_S:g} s")

    def kill(self, number: int) -> float:
        """Kill a master with SIGKILL and return the time of the kill."""
        killed_s = time.monotonic()
        self._send_command(f"kill master {number}")
        return killed_s

    def restore(self, number: int) -> None:
        self._send_command(f"start master {number}")

    def _send_command(self, line: str) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(line + "\n")
        self._process.stdin.flush()
        self._read_line()


def measure_mesos(
    program: Path, running: Processes, session_s: float, rounds: int, rest_s: float
) -> list[float]:
    """Return the seconds from each leader kill to the next leader's first offer."""
    cluster = MesosCluster(program, running, session_s)
    framework_id: str | None = None
    results = []
    for _ in range(rounds):
        _, framework_id, leader = cluster.wait_for_offer(framework_id)
        time.sleep(rest_s)
        killed_s = cluster.kill(leader)
        offered_s, framework_id, _ = cluster.wait_for_offer(framework_id)
        results.append(offered_s - killed_s)
        cluster.restore(leader)
        time.sleep(session_s + rest_s)
    return results


def _subscribe(endpoint: str, framework_id: str | None) -> http.client.HTTPResponse:
    info: dict[str, Any] = {"user": "root", "name": "bench", "failover_timeout": 3600.0}
    call: dict[str, Any] = {"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}
    if framework_id is not None:
        info["id"] = call["framework_id"] = {"value": framework_id}
    connection = http.client.HTTPConnection(endpoint, timeout=_TIMEOUT_S)
    headers = {"Content-Type": "application/json", "Accept": "application/json"}
    connection.request("POST", _SCHEDULER, json.dumps(call), headers)
    return connection.getresponse()


def _events(response: http.client.HTTPResponse) -> Iterator[Any]:
    """Yield the JSON events of a RecordIO response."""
    buffer = b""
    while data := response.read1(65536):
        buffer += data
        while b"\n" in buffer:
            size, _, rest = buffer.partition(b"\n")
            if len(rest) < int(size):
                break
            yield json.loads(rest[: int(size)])
            buffer = rest[int(size) :]


def _free_port() -> int:
    with socket.create_server((LOOPBACK, 0)) as free:
        return int(free.getsockname()[1])
