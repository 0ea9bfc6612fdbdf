"""Time the console's requests for runs on a secure master, and its download beside `cp`."""

from __future__ import annotations

import contextlib
import http.client
import io
import json
import os
import subprocess
import sys
import time
import zipfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from bench.jobs.submissions import Cluster
from bench.processes import BenchFailed, processes
from bench.report import Result, Row
from bench.stats import Spread

_MAX_MS: Final = 200
_SMALL: Final = {"cpus": 0.1, "mem": 64}


def _ask(link: http.client.HTTPSConnection, path: str) -> bytes:
    body = b"{}" if path.startswith("api/change") else None
    link.request("POST" if body else "GET", f"/ui/{path}", body, {"X-Requested-With": "bench"})
    response = link.getresponse()
    if response.status != 200:
        raise BenchFailed(f"{path}: {response.status}: {response.read()!r}")
    return response.read()


def _times_ms(work: Callable[[int], object], samples: int) -> Spread:
    took = []
    for sample in range(samples):
        began_s = time.perf_counter()
        work(sample)
        took.append(1000 * (time.perf_counter() - began_s))
    return Spread.of(took)


def _request_rows(cluster: Cluster, count: int, indices: int, samples: int) -> list[Row]:
    job = _SMALL | {"command": "true"}
    for _ in range(count):
        cluster.client.submit(job, hold=True)
    sweep = cluster.client.submit(job | {"instances": indices}, hold=True).number
    cancel = f"change=run&action=cancel&number={sweep}"
    # Each sample has another offset, so that the console's cache never answers.
    paths = {
        "The session, which reads nothing": "session?",
        f"Runs, {count} held": "runs?",
        "Runs, searched": "runs?q=held&",
        f"A sweep of {indices} indices": f"run?number={sweep}&",
        "The dry run of its cancellation": f"change?{cancel}&dry_run=true&",
    }
    with contextlib.closing(cluster.connect()) as link:

        def ask(path: str, sample: int) -> None:
            _ask(link, f"api/{path}offset={sample}")

        return [
            Row(label, _times_ms(partial(ask, path), samples), "ms", floor=path == "session?")
            for label, path in paths.items()
        ]


def _download_rows(cluster: Cluster, folder: Path, indices: int, size_kb: int) -> list[Row]:
    command = f"head -c {size_kb}K /dev/urandom > result"
    number = cluster.client.run(_SMALL | {"command": command, "instances": indices}).number

    def download(_: int) -> None:
        with contextlib.closing(cluster.connect()) as link:
            ticket = json.loads(_ask(link, f"api/download-results?number={number}"))["ticket"]
            archive = zipfile.ZipFile(io.BytesIO(_ask(link, f"download?ticket={ticket}")))
        sizes = [each.file_size for each in archive.infolist() if each.filename.endswith("/result")]
        if sizes != [size_kb * 1024] * indices:
            raise BenchFailed("the download is incomplete")

    def copy(sample: int) -> None:
        argv = [
            Path(sys.executable).with_name("mesos-py"),
            "cp",
            str(number),
            folder / f"{number}-{sample}",
        ]
        env = {"MESOS_PY_MASTER": cluster.address, "MESOS_PY_IDENTITY": str(cluster.identity_dir)}
        subprocess.run(list(map(str, argv)), env=os.environ | env, check=True)

    return [
        Row(f"Download of {indices} x {size_kb} KB", _times_ms(download, 3), "ms"),
        Row("  `mesos-py cp` of the same", _times_ms(copy, 3), "ms", floor=True),
    ]


def run(quick: bool) -> Result:
    count, indices, samples = (5, 10, 2) if quick else (3000, 20_000, 10)
    shapes = ((2, 1),) if quick else ((300, 10), (1, 500_000))
    with processes() as running:
        cluster = Cluster(running)
        downloads = [
            r for each in shapes for r in _download_rows(cluster, running.directory, *each)
        ]
        requests = _request_rows(cluster, count, indices, samples)
    slowest_ms = max(row.value.median for row in requests)
    return Result(
        name="console_runs",
        title="console: runs",
        rows=[*requests, *downloads],
        aim=f"each request of a page takes under {_MAX_MS} ms",
        reached=f"the slowest takes {slowest_ms:.0f} ms",
        met=slowest_ms < _MAX_MS,
    )
