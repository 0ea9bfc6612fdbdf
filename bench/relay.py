"""Echo time, copy rate and side effects of the relay, beside direct connections.

The cluster is secure. The master and its children have the first core, as if on their own host. The
agent, the task and the clients share the other cores.
"""

from __future__ import annotations

import contextlib
import os
import select
import socket
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

import psutil

from bench.jobs import offer_probe
from bench.kit.security import secure_flags, secure_master
from bench.processes import LOOPBACK, BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread, percentile

MAX_ADDED_MS: Final = 5
MIN_RATE: Final = 100
MAX_SLOWDOWN: Final = 1.2
ROUTES: Final = {"relayed": "always", "direct": "never"}
# What is measured on both routes, with its unit and digits.
_MEASURES: Final = {
    "echoed key": ("ms", 2),
    "copy with forward": ("MB/s", 0),
    "copy with exec": ("MB/s", 0),
    "offer delay during forward": ("ms", 2),
}
_TIMEOUT_S: Final = 120.0
# Greets each client with one byte, and answers any byte with endless data.
_SERVER: Final = """
import socket, threading
def serve(client):
    client.send(b"x")
    data = bytes(2**20) * len(client.recv(1))
    while data:
        client.sendall(data)
listening = socket.create_server(("127.0.0.1", 0))
open("port", "w").write(str(listening.getsockname()[1]))
while True:
    threading.Thread(target=serve, args=listening.accept()[:1]).start()
"""


def run(quick: bool) -> Result:
    runs, rounds, size_mb, streams = (1, 3, 2, 2) if quick else (3, 50, 1000, 200)
    samples: dict[tuple[str, str], list[float]] = defaultdict(list)
    with processes() as running:
        lab = Lab(running, size_mb)
        for _ in range(runs):
            for route in ROUTES:
                for name, value in measure(lab, route, rounds, streams).items():
                    samples[name, route].append(value)
            for name, value in measure_cp(lab, rounds, streams).items():
                samples[name, ""].append(value)
        memory = stall(lab, streams)
    found = {key: Spread.of(values) for key, values in samples.items()}
    rows = [
        Row(f"{name}, {route}", found[name, route], unit, floor=route == "direct", digits=digits)
        for name, (unit, digits) in _MEASURES.items()
        for route in ROUTES
    ]
    rows += [
        Row("copy with cp", found["copy with cp", ""], "MB/s", digits=0),
        Row("offer delay during cp", found["offer delay during cp", ""], "ms", digits=2),
        Row("offer delay at rest", found["offer delay at rest", ""], "ms", floor=True, digits=2),
    ]
    for name, value in memory.items():
        rows.append(Row(f"{streams} stalled readers: growth of {name}", Spread.of([value]), "MB"))
    relayed, direct = ({name: found[name, r].median for name in _MEASURES} for r in ROUTES)
    added_ms = relayed["echoed key"] - direct["echoed key"]
    copies = [name for name in _MEASURES if name.startswith("copy")]
    is_fast = all(relayed[each] >= min(MIN_RATE, direct[each] / 2) for each in copies)
    loads = found["offer delay during forward", "relayed"], found["offer delay during cp", ""]
    slowdown = max(each.median for each in loads) / found["offer delay at rest", ""].median
    return Result(
        "relay",
        f"Streams through the master's port, with {streams} idle streams beside each loading copy",
        rows,
        aim=f"under {MAX_ADDED_MS} ms more per key, {MIN_RATE} MB/s or half of the direct rate, "
        f"and under {MAX_SLOWDOWN:g} times the offer delay at rest",
        reached=f"{added_ms:.2f} ms more, at least {min(map(relayed.__getitem__, copies)):.0f} "
        f"MB/s, and {slowdown:.2f} times",
        met=added_ms < MAX_ADDED_MS and is_fast and slowdown < MAX_SLOWDOWN,
        parameters={"runs": runs, "rounds": rounds, "size_mb": size_mb, "streams": streams},
        notes=["The rates of exec and cp include the start of the command."],
    )


class Lab:
    """A cluster with one shell, in which the server runs."""

    def __init__(self, running: Processes, size_mb: int) -> None:
        cores = sorted(os.sched_getaffinity(0))
        running.enter(contextlib.ExitStack()).callback(os.sched_setaffinity, 0, cores)
        os.sched_setaffinity(0, cores[:1])
        self.master, self.size = secure_master(running, ["*"]), size_mb * 10**6
        self._pin = ["taskset", "-c", ",".join(map(str, cores[1:] or cores))]
        self._running = running
        assert self.master.agent_identity is not None
        flags = ["--master", self.master.address, "--tasks-on-exit", "end", "--hostname", LOOPBACK]
        flags += ["--resources", "cpus:4;mem:4096", *secure_flags(self.master.agent_identity)]
        self.agent, _ = running.daemon("agent", *flags, prefix=self._pin)
        self.call("direct", "shell", "-d", "--chdir", ".", "-e", "SHELL=/bin/sh")
        self.echo_ms("direct", 1)
        script = f"truncate -s {self.size} data; truncate -s 1T endless; "
        script += '"$0" -c "$1" >/dev/null 2>&1 & until [ -s port ]; do sleep 0.1; done; cat port'
        self._port = int(
            self.call("direct", "exec", "1", "sh", "-c", script, sys.executable, _SERVER)
        )

    @contextlib.contextmanager
    def start(self, route: str, *args: str, **streams: Any) -> Iterator[subprocess.Popen[bytes]]:
        env = os.environ | {
            "MESOS_PY_MASTER": self.master.address,
            "MESOS_PY_IDENTITY": str(self.master.framework_identity),
            "MESOS_PY_RELAY": ROUTES[route],
        }
        with self.program(*self._running.command, *args, env=env, **streams) as process:
            yield process

    @contextlib.contextmanager
    def program(self, *argv: str, **options: Any) -> Iterator[subprocess.Popen[Any]]:
        options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL} | options
        with subprocess.Popen([*self._pin, *argv], **options) as process:
            try:
                yield process
            finally:
                process.kill()

    def call(self, route: str, *args: str, stdout: int = subprocess.PIPE) -> bytes:
        with self.start(route, *args, stdout=stdout) as process:
            output, _ = process.communicate(timeout=_TIMEOUT_S)
        if process.returncode:
            raise BenchFailed(f"mesos-py {args[0]} exited with {process.returncode}")
        return output

    @contextlib.contextmanager
    def connections(self, route: str, count: int) -> Iterator[tuple[int, list[socket.socket]]]:
        """Yield the pid of a `mesos-py forward`, and open connections through it."""
        with contextlib.ExitStack() as stack:
            arguments = "forward", "1", f"0:{self._port}"
            forward = stack.enter_context(self.start(route, *arguments, stdout=subprocess.PIPE))
            assert forward.stdout is not None
            port = int(forward.stdout.readline().split()[0].rpartition(b":")[2])
            opened = []
            for _ in range(count):
                opened.append(stack.enter_context(socket.create_connection((LOOPBACK, port))))
                opened[-1].recv(1)
            yield forward.pid, opened

    def echo_ms(self, route: str, rounds: int) -> float:
        """Return the median time from a key to its echo in `mesos-py shell`."""
        keyboard, terminal = os.openpty()

        def exchange(keys: bytes, expected: bytes) -> float:
            began_s, seen = time.perf_counter(), b""
            os.write(keyboard, keys)
            while expected not in seen:
                if not select.select([keyboard], [], [], _TIMEOUT_S)[0]:
                    raise BenchFailed(f"the shell did not show {expected!r}: {seen!r}")
                seen += os.read(keyboard, 65536)
            elapsed_ms = (time.perf_counter() - began_s) * 1e3
            time.sleep(0.02)
            return elapsed_ms

        with contextlib.ExitStack() as stack:
            stack.callback(os.close, keyboard)
            stack.callback(os.close, terminal)
            streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
            stack.enter_context(self.start(route, "shell", "1", **streams))
            exchange(b"", b"leaves it running")
            mark = os.urandom(8).hex().encode()
            exchange(b"\r#" + mark, mark)
            return percentile([exchange(b"z", b"z") for _ in range(rounds)], 50)

    def offer_ms(self, rounds: int) -> float:
        """Return the median time from a scheduler's request for offers to the offer."""
        argv = ["env", f"MESOS_PY_IDENTITY={self.master.framework_identity}", sys.executable]
        argv += ["-m", offer_probe.__name__, self.master.address, str(rounds)]
        return percentile(self._running.run("probe", argv, _TIMEOUT_S), 50)


@step
def measure(lab: Lab, route: str, rounds: int, streams: int) -> dict[str, float]:
    """Measure one route."""
    found = {"echoed key": lab.echo_ms(route, rounds)}
    found["copy with exec"] = _rate(lab, route, "exec", "1", "cat", "data")
    with lab.connections(route, 1 + streams) as (_, (source, *_)):
        began_s = time.perf_counter()
        source.send(b"x")
        for _ in range(lab.size // 10**6):
            if len(source.recv(10**6, socket.MSG_WAITALL)) != 10**6:
                raise BenchFailed("the forwarded connection ended early")
        found["copy with forward"] = lab.size / 1e6 / (time.perf_counter() - began_s)
        with lab.program("cat", stdin=source) as load:
            return found | {"offer delay during forward": _delay_during(lab, load, rounds)}


@step
def measure_cp(lab: Lab, rounds: int, streams: int) -> dict[str, float]:
    """Measure `cp`, whose only route is the master's operator API."""
    found = {"offer delay at rest": lab.offer_ms(rounds)}
    found["copy with cp"] = _rate(lab, "relayed", "cp", "1:data", "-")
    with lab.connections("relayed", streams), lab.start("relayed", "cp", "1:endless", "-") as load:
        return found | {"offer delay during cp": _delay_during(lab, load, rounds)}


def _rate(lab: Lab, route: str, *args: str) -> float:
    began_s = time.perf_counter()
    lab.call(route, *args, stdout=subprocess.DEVNULL)
    return lab.size / 1e6 / (time.perf_counter() - began_s)


def _delay_during(lab: Lab, load: subprocess.Popen[bytes], rounds: int) -> float:
    delay_ms = lab.offer_ms(rounds)
    if load.poll() is not None:
        raise BenchFailed("the copy ended before the measurement")
    return delay_ms


@step
def stall(lab: Lab, streams: int) -> dict[str, float]:
    """Return by how many MB each process grows while `streams` clients read nothing."""
    with lab.connections("relayed", streams) as (pid, opened):
        master = psutil.Process(lab.master.pid)
        (relay,) = (each for each in master.children() if "master.relay.process" in each.cmdline())
        watched = {"the master": master, "the relay": relay}
        watched |= {"the agent": psutil.Process(lab.agent.pid), "the client": psutil.Process(pid)}
        before = {name: each.memory_info().rss for name, each in watched.items()}
        for each in opened:
            each.send(b"x")
        time.sleep(streams / 10)
        return {name: (p.memory_info().rss - before[name]) / 1e6 for name, p in watched.items()}
