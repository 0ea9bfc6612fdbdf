"""The scale workload on Apache Mesos, run by user-supplied scripts."""

from __future__ import annotations

import json
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from bench.processes import LOOPBACK, BenchFailed, Processes
from bench.scale.workload import Load

_WARM_S: Final = 40
_MEASURE_S: Final = 30
_TIMEOUT_S: Final = 330


def measure_mesos(program: Path, load_program: Path, running: Processes, load: Load) -> Any:
    """Start a Mesos master, run the load script against it and return the script's results.

    `PROGRAM --agents 0 --port P` starts the master, as in bench/failover/apache_mesos.py.

    `LOAD_PROGRAM --master HOST:PORT --agents N --frameworks N --per-agent N --task-secs S --warm S
    --measure S --probes N --port P --json FILE` emulates the agents and frameworks and runs 1 s
    probe tasks. It writes JSON with `probe_total_minus_1s_ms` (p50 and p95, or null),
    `launches_per_s`, `master_cpu_percent` and `master_rss_mb`.
    """
    port = _free_port()
    argv = [sys.executable, str(program), "--agents", "0", "--port", str(port)]
    master = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with closing(_Terminator(master)):
        assert master.stdout is not None
        line = master.stdout.readline()
        if not line:
            raise BenchFailed("the --peer script exited unexpectedly")
        endpoint = json.loads(line)["masters"][0]["endpoint"]
        out = running.directory / "peer.json"
        argv = [sys.executable, str(load_program), "--master", endpoint]
        for name, value in (
            ("agents", load.agents),
            ("frameworks", load.frameworks),
            ("per-agent", load.slots),
            ("task-secs", load.task_s),
            ("warm", _WARM_S),
            ("measure", _MEASURE_S),
            ("probes", load.probes),
            ("port", _free_port()),
            ("json", out),
        ):
            argv += [f"--{name}", str(value)]
        try:
            subprocess.run(argv, timeout=_TIMEOUT_S, check=True, stdout=subprocess.DEVNULL)
        except subprocess.SubprocessError as error:
            raise BenchFailed(f"the --peer-load script failed: {type(error).__name__}") from None
        return json.loads(out.read_text())


class _Terminator:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def close(self) -> None:
        self._process.send_signal(signal.SIGTERM)
        self._process.communicate(timeout=30)


def _free_port() -> int:
    with socket.create_server((LOOPBACK, 0)) as free:
        return int(free.getsockname()[1])
