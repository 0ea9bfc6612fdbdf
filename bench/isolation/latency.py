"""Latency of sequential httperf requests to an Apache server that runs next to a CPU hog.

The server and the hog are tasks of equal size on one agent. Each request compresses a page, which
takes a few milliseconds of CPU time.
"""

from __future__ import annotations

import asyncio
import os
import random
import re
import shutil
import socket
import statistics
import subprocess
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from bench.isolation.tasks import TaskRunner
from bench.processes import LOOPBACK, BenchFailed, Processes, processes

REQUIRED_TOOLS: Final = ("apache2", "httperf", "chrt", "setsid")
MODULES: Final = Path("/usr/lib/apache2/modules")
HOG_PROCESSES: Final = 256
OWN_CORE: Final = "own core"
# Requests per nominal second of a run. Without isolation a request can take seconds, so fewer are
# sent.
REQUESTS_PER_S: Final = 10
REQUESTS_UNISOLATED_PER_S: Final = 0.5
PAGE_BYTES: Final = 500_000
SIZE: Final = "cpus:1;mem:512"
AGENT: Final = "cpus:2;mem:2048"
READY_TIMEOUT_S: Final = 60.0
# Each process starts its own session, like a daemon, so that sched_autogroup does not schedule them
# as one group.
HOG: Final = (
    "i=0; while [ $i -lt {spinning} ]; do setsid sh -c 'while :; do :; done' & i=$((i+1));"
    " done; wait"
)
NOTES: Final = (
    "latency: httperf runs at real-time priority to emulate a separate machine. Each hog process "
    "has its own session to bypass sched_autogroup. The kernel splits the hog's CPU shares "
    "across cores, so with equal shares on two cores a single-threaded server gets two thirds of "
    "a core.",
)
CONFIG: Final = """
ServerRoot "{directory}"
ServerName bench
Listen {address}:{port}
PidFile "{directory}/pid"
ErrorLog "{directory}/error.log"
LoadModule mpm_event_module {modules}/mod_mpm_event.so
LoadModule authz_core_module {modules}/mod_authz_core.so
LoadModule filter_module {modules}/mod_filter.so
LoadModule deflate_module {modules}/mod_deflate.so
User nobody
Group nogroup
DocumentRoot "{directory}/pages"
SetOutputFilter DEFLATE
"""


@dataclass
class Latencies:
    """The median request latency of each run in milliseconds, by configuration.

    The keys are "no hog", "cgroups", "own core" (cgroups with a dedicated core for the server) and
    "posix".
    """

    samples: dict[str, list[float]] = field(default_factory=dict)

    @property
    def alone(self) -> float:
        return statistics.median(self.samples["no hog"])


def measure(root: str, runs: int, seconds: float, hog_processes: int) -> Latencies:
    missing = [name for name in REQUIRED_TOOLS if shutil.which(name) is None]
    if missing:
        raise BenchFailed(f"needs {', '.join(missing)}")
    results = Latencies()
    for kind in ("cgroups", OWN_CORE, "posix"):
        isolation = "cgroups" if kind == OWN_CORE else kind
        with processes() as running:
            port = _write_site(running.directory)
            _, master = running.daemon("master")
            flags = ["--master", master, "--resources", AGENT, "--isolation", isolation]
            running.daemon("agent", *flags, "--tasks-on-exit=end", "--cgroups-root", root)
            hog = HOG.replace("{spinning}", str(hog_processes))
            asyncio.run(
                _measure_with_hog(
                    running, master, port, kind, hog, results, runs=runs, seconds=seconds
                )
            )
    return results


async def _measure_with_hog(
    running: Processes,
    master: str,
    port: int,
    kind: str,
    command: str,
    results: Latencies,
    *,
    runs: int,
    seconds: float,
) -> None:
    web = ["apache2", "-DFOREGROUND", "-f", str(running.directory / "httpd.conf")]
    async with TaskRunner(master) as tasks:
        labels = {"whole_cores": "true"} if kind == OWN_CORE else {}
        await tasks.start(SIZE, ("web", web), **labels)
        await asyncio.to_thread(_wait_for, port)
        count = max(5, int(REQUESTS_PER_S * seconds))
        await asyncio.to_thread(_requests, port, count)  # warm-up
        for number in range(runs):
            if kind == "cgroups":
                alone = await asyncio.to_thread(_requests, port, count)
                results.samples.setdefault("no hog", []).append(alone)
            hog = f"hog-{number}"
            await tasks.start(SIZE, (hog, command))
            await asyncio.sleep(0.5)  # let all hog processes start
            if kind == "posix":
                count = max(3, int(REQUESTS_UNISOLATED_PER_S * seconds))
            with_hog = await asyncio.to_thread(_requests, port, count)
            results.samples.setdefault(kind, []).append(with_hog)
            await tasks.kill(hog)
        await tasks.kill("web")


def _write_site(directory: Path) -> int:
    """Write the server's configuration and page, and return its port."""
    pages = directory / "pages"
    pages.mkdir(mode=0o755)
    words = [f"{word:x}" for word in random.Random(1).sample(range(10**6), 1000)]
    chosen = random.Random(2).choices(words, k=PAGE_BYTES // 5)
    (pages / "page.html").write_text(" ".join(chosen)[:PAGE_BYTES])
    with socket.socket() as free:
        free.bind((LOOPBACK, 0))
        port: int = free.getsockname()[1]
    text = CONFIG.format(directory=directory, address=LOOPBACK, port=port, modules=MODULES)
    (directory / "httpd.conf").write_text(text)
    return port


def _wait_for(port: int) -> None:
    deadline_s = time.monotonic() + READY_TIMEOUT_S
    while time.monotonic() < deadline_s:
        try:
            socket.create_connection((LOOPBACK, port), 1).close()
        except OSError:
            time.sleep(0.02)
        else:
            return
    raise BenchFailed("timed out waiting for the web server to start")


def _requests(port: int, count: int) -> float:
    """Send `count` requests and return their median latency in milliseconds."""
    command = ["chrt", "-f", "10", "httperf", "--hog", "--server", LOOPBACK, "--port", str(port)]
    command += ["--uri", "/page.html", "--num-conns", str(count)]
    command += ["--add-header", "Accept-Encoding: gzip\\n", "--timeout", "60"]
    done = subprocess.run(command, check=False, capture_output=True, text=True, env=os.environ)
    median = re.search(r"^Connection time \[ms\]:.* median ([\d.]+)", done.stdout, re.MULTILINE)
    replies = re.search(r"^Reply status:.* 2xx=(\d+)", done.stdout, re.MULTILINE)
    if median is None or replies is None or int(replies[1]) < count:
        raise BenchFailed(f"httperf: {done.stdout}{done.stderr}")
    return float(median[1])
