"""The Marathon API: the time to list all apps with their tasks, and its effect on offers."""

from __future__ import annotations

import json
import re
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from bench.failover import election
from bench.failover.links import FailoverWorld
from bench.jobs import offer_probe
from bench.jobs.common import SESSION_S, TIMEOUT_S, master_info, wait
from bench.jobs.many import INSTANCES_PER_JOB, with_agents
from bench.processes import LOOPBACK, BenchFailed, Processes, processes
from bench.report import Result, Row
from bench.stats import Spread, percentile

MAX_LISTING_S: Final = 1.0
MAX_OFFER_DELAY_MS: Final = 10.0
_LISTING: Final = "/v2/apps?embed=apps.tasks"
_AIM: Final = "1,000 apps with 10,000 tasks listed in under 1 s, offers under 10 ms later at p99"
_APP: Final = {
    "cmd": "./serve --port $PORT0",
    "instances": INSTANCES_PER_JOB,
    "env": {f"SETTING_{n}": "a value of ordinary length" for n in range(10)},
    "labels": {"traefik.enable": "true", "HAPROXY_GROUP": "external", "team": "shop"},
    "portDefinitions": [{"name": "http"}, {"name": "metrics"}],
}


def run(quick: bool) -> Result:
    if not election.available():
        errors = ["needs ZooKeeper"]
        return Result(
            "marathon", "Marathon API", [], _AIM, "not measured", met=False, errors=errors
        )
    apps, samples = (5, 5) if quick else (1000, 300)
    with processes() as running:
        masters = election.ZooKeeperMasters(SESSION_S)
        url = masters.start(running)
        drive = partial(_drive, running, masters, url, apps, samples)
        # Add one spare agent, so that there are free resources for measuring offer latency.
        return with_agents(url, apps + 1, INSTANCES_PER_JOB, drive)


def _fetch(url: str, body: object = None) -> bytes:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=TIMEOUT_S) as response:
        return bytes(response.read())


def _fetch_s(url: str) -> float:
    began_s = time.perf_counter()
    _fetch(url)
    return time.perf_counter() - began_s


def _drive(
    running: Processes,
    masters: election.ZooKeeperMasters,
    url: str,
    apps: int,
    samples: int,
    world: FailoverWorld,
) -> Result:
    wait("the agents", lambda: world.all_connected)
    leader = f"http://{LOOPBACK}:{master_info(url).port}"
    standby = next(each for each in masters.http_urls() if each != leader)
    for number in range(apps):
        _fetch(f"{leader}/v2/apps", {"id": f"/shop/web-{number}", **_APP})
    wait("the deployments", lambda: _fetch(f"{leader}/v2/deployments") == b"[]", 1.0)
    times = {"listing, first": [_fetch_s(leader + _LISTING)]}
    body = _fetch(leader + _LISTING)
    if (count := body.count(b'"TASK_RUNNING"')) != apps * INSTANCES_PER_JOB:
        raise BenchFailed(f"the listing has {count} running tasks")
    sources = {
        "the leader": leader + _LISTING,
        "a standby": standby + _LISTING,
        "a file server": _serve(running, body),
    }
    times |= {f"listing from {k}": [_fetch_s(v) for _ in range(20)] for k, v in sources.items()}
    rows = [Row(k, Spread.of(v), "s", "file" in k, digits=3) for k, v in times.items()]
    tails = {}
    for name in ("nothing", "the leader", "a file server"):
        delays, reads = _offers_ms(running, url, samples, sources.get(name))
        tails[name] = percentile(delays, 99)
        note = f"p99 {tails[name]:.1f}; {reads} listings"
        rows.append(
            Row(f"offer, reading {name}", Spread.of(delays), "ms", name != "the leader", note=note)
        )
    worst_s, added_ms = max(map(max, times.values())), tails["the leader"] - tails["nothing"]
    return Result(
        "marathon",
        "Marathon API",
        rows,
        _AIM,
        f"listed within {worst_s:.2f} s, offers {added_ms:+.1f} ms at p99",
        met=worst_s < MAX_LISTING_S and added_ms < MAX_OFFER_DELAY_MS,
        parameters={"apps": apps, "tasks": count, "bytes": len(body)},
    )


def _serve(running: Processes, body: bytes) -> str:
    """Serve `body` from a static file server as a baseline, and return its URL."""
    (root := running.directory / "static").mkdir()
    (root / "apps").write_bytes(body)
    running.start(
        "files", [sys.executable, "-um", "http.server", "-b", LOOPBACK, "-d", str(root), "0"]
    )
    wait("the file server", lambda: "/)" in running.log_tail("files"))
    return f"{re.findall(r'http://[^/]+', running.log_tail('files'))[0]}/apps"


def _offers_ms(
    running: Processes, url: str, samples: int, source: str | None
) -> tuple[list[float], int]:
    """Measure offer latency while fetching the URL `source` in a loop.

    Returns the latencies and the number of fetches.
    """
    argv, reads = [sys.executable, "-m", offer_probe.__name__, url, str(samples)], 0
    with ThreadPoolExecutor(1) as pool:
        probe = pool.submit(running.run, "probe", argv, TIMEOUT_S)
        while source and not probe.done():
            _fetch(source)
            reads += 1
        return probe.result(), reads
