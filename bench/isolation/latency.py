"""Latency of sequential requests to an Apache server that runs next to a CPU hog.

The server is a service job and the hog a batch job, of equal size on one agent. Each request
compresses a page, which takes a few milliseconds of CPU time.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import shutil
import socket
import statistics
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

import psutil

from bench.jobs.common import apply, wait
from bench.processes import LOOPBACK, BenchFailed, Processes, processes
from bench.report import step
from frameworks.jobs.client import JobClient

REQUIRED_TOOLS: Final = ("apache2", "httperf", "chrt", "setsid")
MODULES: Final = Path("/usr/lib/apache2/modules")
HOG_PROCESSES: Final = 256
ALONE: Final = "no hog"
CGROUPS: Final = "hog under cgroups"
EQUAL: Final = "hog under cgroups, without precedence"
POSIX: Final = "hog without isolation"
AGENT_FLAGS: Final = {
    CGROUPS: ("--isolation", "cgroups"),
    EQUAL: ("--isolation", "cgroups", "--no-cgroups-service-precedence"),
    POSIX: (),
}
# Requests per nominal second of a run. Without isolation a request can take seconds, so fewer are
# sent.
REQUESTS_PER_S: Final = 10
REQUESTS_UNISOLATED_PER_S: Final = 0.5
PAGE_BYTES: Final = 500_000
SIZE: Final = {"cpus": 1, "mem": 512}
AGENT: Final = "cpus:2;mem:2048"
READY_TIMEOUT_S: Final = 60.0
# Each process starts its own session, like a daemon, so that sched_autogroup does not schedule them
# as one group.
HOG: Final = (
    "i=0; while [ $i -lt {spinning} ]; do setsid sh -c 'while :; do :; done' & i=$((i+1));"
    " done; echo $$ >{started}; wait"
)
NOTES: Final = (
    "latency: both clients run at real-time priority. httperf polls, and so takes a whole core. "
    "Each hog process has its own session to bypass sched_autogroup.",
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
    """The figures of each run, by configuration.

    Attributes:
        samples: The mean request latency in milliseconds. The key ALONE has the runs without a hog.
        hog_cpus: The CPUs that the hog used meanwhile. The hog is allocated one CPU.
    """

    samples: dict[str, list[float]] = field(default_factory=dict)
    hog_cpus: dict[str, list[float]] = field(default_factory=dict)

    def slowdown(self, kind: str) -> float:
        """Return the percentage by which the CPU hog increases the median latency."""
        beside, alone = (statistics.median(self.samples[each]) for each in (kind, ALONE))
        return 100 * (beside / alone - 1)


@step
def measure(
    root: str,
    runs: int,
    seconds: float,
    hog_processes: int,
    send: Callable[[int, int], float],
    kinds: Iterable[str] = AGENT_FLAGS,
) -> Latencies:
    """Measure each configuration on a cluster of its own."""
    missing = [name for name in REQUIRED_TOOLS if shutil.which(name) is None]
    if missing:
        raise BenchFailed(f"needs {', '.join(missing)}")
    results = Latencies()
    count = max(5, int(REQUESTS_PER_S * seconds))
    for kind in kinds:
        with processes() as running:
            client, port = _start_server(running, root, kind)
            send(port, count)  # warm-up
            sent = max(3, int(REQUESTS_UNISOLATED_PER_S * seconds)) if kind == POSIX else count
            # Run the CGROUPS configuration twice as often. Its runs are quick, and its slowdown is
            # so small that it takes more samples to measure.
            for _ in range({CGROUPS: 2 * runs, POSIX: 1}.get(kind, runs)):
                if kind == CGROUPS:
                    results.samples.setdefault(ALONE, []).append(send(port, count))
                with _job(client, running.directory, "batch", hog_processes) as cpus:
                    results.samples.setdefault(kind, []).append(send(port, sent))
                    results.hog_cpus.setdefault(kind, []).append(cpus())
    return results


def batch_cpus_beside_a_busy_service(root: str, seconds: float, spinning: int) -> float:
    """Return the CPUs that a batch job gets when a service of the same size is also CPU-bound."""
    with processes() as running:
        client = _start_cluster(running, root, CGROUPS)
        with (
            _job(client, running.directory, "service", spinning),
            _job(client, running.directory, "batch", spinning) as cpus,
        ):
            time.sleep(seconds)
            return cpus()


def _start_cluster(running: Processes, root: str, kind: str) -> JobClient:
    _, master = running.daemon("master")
    flags = ["--master", master, "--resources", AGENT, *AGENT_FLAGS[kind]]
    running.daemon("agent", *flags, "--tasks-on-exit=end", "--cgroups-root", root)
    return running.enter(JobClient(master))


def _start_server(running: Processes, root: str, kind: str) -> tuple[JobClient, int]:
    client, port = _start_cluster(running, root, kind), _write_site(running.directory)
    web = ["apache2", "-DFOREGROUND", "-f", str(running.directory / "httpd.conf")]
    apply(client, name="web", type="service", command=web, **SIZE)
    _wait_for(port)
    return client, port


@contextlib.contextmanager
def _job(
    client: JobClient, directory: Path, kind: str, spinning: int
) -> Iterator[Callable[[], float]]:
    """Run a CPU hog as a job, and yield a function that returns its mean CPU use after warm-up."""
    name = f"hog-{time.monotonic_ns()}"
    started = directory / name
    command = HOG.format(spinning=spinning, started=started)
    apply(client, name=name, type=kind, command=command, kill_grace="0s", **SIZE)
    wait("the hog", lambda: started.exists() and started.read_text())
    children = psutil.Process(int(started.read_text())).children()
    time.sleep(0.5)  # let all hog processes start to spin

    def used_s() -> float:
        # Read schedstat, which counts nanoseconds. Clock ticks are too coarse, because each process
        # runs so little.
        files = (Path(f"/proc/{each.pid}/schedstat") for each in children)
        return sum(int(each.read_text().split()[0]) for each in files) / 1e9

    before_s, began_s = used_s(), time.monotonic()
    yield lambda: (used_s() - before_s) / (time.monotonic() - began_s)
    client.request("DELETE", f"/jobs/{name}")
    wait("the hog's exit", lambda: not any(each.is_running() for each in children))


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


def sleeping_client(port: int, count: int) -> float:
    """Return the mean request latency, like `httperf` but without busy-waiting for replies."""
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(10))
    try:
        began_s = time.perf_counter()
        for _ in range(count):
            with contextlib.closing(HTTPConnection(LOOPBACK, port, timeout=60)) as connection:
                connection.request("GET", "/page.html", headers={"Accept-Encoding": "gzip"})
                reply = connection.getresponse()
                if not reply.read() or reply.status != 200:
                    raise BenchFailed(f"the web server answered {reply.status}")
        return 1000 * (time.perf_counter() - began_s) / count
    finally:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))


def httperf(port: int, count: int) -> float:
    """Send `count` requests and return their mean latency in milliseconds."""
    command = ["chrt", "-f", "10", "httperf", "--hog", "--server", LOOPBACK, "--port", str(port)]
    command += ["--uri", "/page.html", "--num-conns", str(count)]
    command += ["--add-header", "Accept-Encoding: gzip\\n", "--timeout", "60"]
    done = subprocess.run(command, check=False, capture_output=True, text=True, env=os.environ)
    mean = re.search(r"^Connection time \[ms\]:.* avg ([\d.]+)", done.stdout, re.MULTILINE)
    replies = re.search(r"^Reply status:.* 2xx=(\d+)", done.stdout, re.MULTILINE)
    if mean is None or replies is None or int(replies[1]) < count:
        raise BenchFailed(f"httperf: {done.stdout}{done.stderr}")
    return float(mean[1])
