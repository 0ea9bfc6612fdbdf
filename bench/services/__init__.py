"""Measure the throughput of service addresses, the spread of a change, and lost connections."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import time
from pathlib import Path
from statistics import median
from typing import Final

from bench.jobs.common import wait
from bench.processes import BenchFailed, processes
from bench.report import Result, Row, count_errors
from bench.services.site import Site, enter
from bench.services.stack import PROGRAMS, Stack
from bench.stats import Spread
from mesos_py.model.service_addresses import proxy_ip, proxy_port
from tests.kit.chaos.hosts import Host

MIN_THROUGHPUT: Final = 0.9
MAX_SPREAD_S: Final = 2.0
MAX_RECOVERY_S: Final = 5.0
_AIM: Final = (
    "90% of a direct connection's throughput; a change on 100 agents within 2 s; "
    "no lost connection, and recovery within 5 s of a restart of Redis"
)
# The options of redis-benchmark, and the number of requests.
_LOADS: Final = {
    "small requests": (["-t", "set", "-c", "20"], 100_000),
    "1 MB requests": (["-t", "set", "-c", "4", "-d", "1000000"], 2000),
    "a connection per request": (["-t", "set", "-c", "20", "-k", "0"], 10_000),
}


def run(quick: bool) -> Result:
    if os.geteuid() or not all(each.exists() for each in PROGRAMS):
        raise BenchFailed("this benchmark needs root, and `make setup-for-tests`")
    result = Result("services", "Service addresses", [], _AIM, "", met=True)
    ratio, spread_s = _throughput(result, quick), _spread(result, quick)
    lost, recovery_s = _stack(result, quick)
    result.reached = (
        f"at least {ratio:.0%} of the throughput; within {spread_s:.2f} s; "
        f"{lost} lost, and recovery within {recovery_s:.1f} s"
    )
    result.errors += count_errors("lost connections", lost)
    is_fast = ratio >= MIN_THROUGHPUT and spread_s < MAX_SPREAD_S
    result.met = is_fast and not lost and recovery_s < MAX_RECOVERY_S
    return result


def _redis(host: Host, port: int) -> dict[str, object]:
    return {
        "name": "redis",
        "type": "service",
        "command": f"exec {PROGRAMS[0]}/redis-server --port $PORT --protected-mode no --save ''",
        "ports": [{"name": "redis", "service": port}],
        "health": {"tcp": True},
        "require": {"hostname": host.address},
        "mem": "1GB",
    }


def _throughput(result: Result, quick: bool) -> float:
    """Return the kernel's lowest throughput, relative to a direct connection from the same host."""
    ratios = []
    with processes() as running:
        site = Site(running)
        server, kernel = site.add_agent(), site.add_agent()
        proxy = site.add_agent("--service-forwarding", "proxy")
        site.apply(_redis(server, 6379))
        ip, port = site.address_of("redis")
        direct = server.address, site.status("redis")["tasks"][0]["ports"]["redis"]
        paths = {
            "direct": (kernel, *direct),
            "kernel": (kernel, ip, port),
            "proxy": (proxy, proxy_ip(ip), proxy_port(port)),
            "direct from a host without rules": (site.head, *direct),
        }
        for load, (options, count) in _LOADS.items():
            rates: dict[str, list[float]] = {name: [] for name in paths}
            argv = [*options, "-n", str(count // 50 if quick else count)]
            for _ in range(1 if quick else 7):
                for name, path in paths.items():
                    rates[name].append(_requests_per_s(*path, argv))
            ratios.append(median(rates["kernel"]) / median(rates["direct"]))
            for name, each in rates.items():
                row = Row(f"{load}: {name}", Spread.of(each), "/s", "direct" in name, digits=0)
                result.rows.append(row)
    return min(ratios)


def _requests_per_s(host: Host, ip: str, port: int, options: list[str]) -> float:
    # Earlier runs must not use up the client's ports.
    host.inside(lambda: Path("/proc/sys/net/ipv4/tcp_max_tw_buckets").write_text("0"))
    argv = [f"{PROGRAMS[0]}/redis-benchmark", "-h", ip, "-p", str(port), "--csv", *options]
    done = subprocess.run([*enter(host), *argv], capture_output=True, text=True, check=True)
    return float(re.findall(r'"SET","([\d.]+)"', done.stdout)[0])


def _spread(result: Result, quick: bool) -> float:
    """Return the longest time from a request for a new service port until all agents serve it."""
    agents = result.parameters["agents"] = 2 if quick else 100
    with processes() as running:
        site = Site(running)
        hosts = [site.add_agent() for _ in range(agents)]
        site.apply(_redis(hosts[0], 7000))
        ip, _ = site.address_of("redis")
        direct = hosts[0].address, site.status("redis")["tasks"][0]["ports"]["redis"]

        def reach(address: tuple[str, int]) -> None:
            for host in hosts:
                host.inside(lambda: wait("the change", lambda: _answers(address), 0.01))

        reach((ip, 7000))
        changes, floors = [], []
        for port in range(7001, 7002 if quick else 7011):
            began_s = time.perf_counter()
            site.post(_redis(hosts[0], port))
            reach((ip, port))
            changes.append((reached_s := time.perf_counter()) - began_s)
            reach(direct)
            floors.append(time.perf_counter() - reached_s)
            time.sleep(1)
    result.rows += [
        Row(f"a change on {agents} agents", Spread.of(changes), "s", False, digits=2),
        Row("a direct connection from each agent", Spread.of(floors), "s", True, digits=2),
    ]
    return max(changes)


def _answers(address: tuple[str, int]) -> bool:
    with socket.socket() as sock:
        return not sock.connect_ex(address)


def _stack(result: Result, quick: bool) -> tuple[int, float]:
    """Return the connections lost in an update and a drain, and the slowest recovery."""
    with processes() as running:
        stack = Stack(Site(running))
        with stack.traffic() as answers:
            stack.release("2")
            stack.drain()
        before, crashes = stack.clients_of_redis(), []
        for _ in range(1 if quick else 5):
            crashes.append(stack.crash_redis())
            time.sleep(0 if quick else 15)
        if stack.clients_of_redis() != before:
            raise BenchFailed("the app or the worker was restarted")
    restarts, recoveries = zip(*crashes, strict=True)
    note = f"of {answers.total()}"
    result.rows += [
        Row("connections lost", Spread.of([answers[None]]), "", False, note=note, digits=0),
        Row("from a crash of Redis to its restart", Spread.of(restarts), "s", False, digits=1),
        Row("from that restart to a Celery result", Spread.of(recoveries), "s", False, digits=1),
    ]
    return answers[None], max(recoveries)
