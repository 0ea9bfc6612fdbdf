"""Measure the time and disk space to pull a large image after a one-byte change.

The benchmark compares the agent's image store with `docker run`.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Final

from bench.isolation import docker
from bench.isolation.images import TOOLS
from bench.processes import BenchFailed, processes
from bench.report import Result, Row, step
from bench.stats import Spread

MAX_S: Final = 3.0
MAX_MB: Final = 5.0
_NAME: Final = "image_rebuild"
_TITLE: Final = "Rebuilt images"
_AIM: Final = "a one-byte change to an 800 MB image takes under 3 s and 5 MB"
_OURS: Final = "mesos-py run"
_PEER: Final = "docker run"
_FILE_BYTES: Final = 8192
_FILES_PER_DIRECTORY: Final = 10
_BASE_LAYERS: Final = 4
_TIMEOUT_S: Final = 1800.0


def run(quick: bool) -> Result:
    missing = ", ".join(tool for tool in TOOLS if shutil.which(tool) is None)
    if reason := docker.skip_reason() or (missing and f"needs {missing}"):
        return Result(_NAME, _TITLE, [], _AIM, "not measured", met=False, errors=[reason])
    files, rounds = (200, 1) if quick else (102_400, 5)
    samples = _measure(files, rounds)
    rows = [
        Row(
            f"{stage}: {name}",
            Spread.of([e[column] for e in pairs[part]]),
            unit,
            name == _PEER,
            digits=2,
        )
        for stage, part in (("first pull", slice(1)), ("one-byte change", slice(1, None)))
        for column, unit in enumerate(("s", "MB"))
        for name, pairs in samples.items()
    ]
    (ours_s, ours_mb), (peer_s, peer_mb) = (
        map(median, zip(*samples[name][1:], strict=True)) for name in (_OURS, _PEER)
    )
    return Result(
        _NAME,
        _TITLE,
        rows,
        _AIM,
        f"{ours_s:.2f} s and {ours_mb:.2f} MB; Docker takes {peer_s:.2f} s and {peer_mb:.2f} MB",
        met=ours_s < MAX_S and ours_mb < MAX_MB,
        parameters={"files": files, "file_bytes": _FILE_BYTES, "rounds": rounds},
    )


@step
def _measure(files: int, rounds: int) -> dict[str, list[tuple[float, float]]]:
    """Return each command's seconds and added megabytes, for the first pull and each rebuild."""
    from tests.kit.agent.dockerd import PrivateDockerd
    from tests.kit.registry import Registry, busybox_layer, layer

    base = [
        busybox_layer(),
        *(layer(_files(n, files // _BASE_LAYERS)) for n in range(_BASE_LAYERS)),
    ]
    with (
        processes() as running,
        PrivateDockerd(running.directory / "d") as dockerd,
        # dockerd has a private network, and must reach the same registry as the agent.
        _network_of(dockerd.pid),
        Registry() as registry,
        processes() as cluster,
    ):
        _, master = cluster.daemon("master")
        flags = ["--master", master, "--tasks-on-exit=end", "--image-providers", "docker"]
        cluster.daemon("agent", *flags, "--image-gc-config", '{"image_disk_headroom": 0}')
        ours = [sys.executable, "-m", "mesos_py.cli", "run", "-q", "--master", master, "--image"]
        peer = ["docker", "-H", f"unix://{dockerd.socket}", "run", "--rm", "--network", "host"]
        stores = {_OURS: cluster.directory / "agent/images", _PEER: dockerd.directory / "data"}
        samples: dict[str, list[tuple[float, float]]] = {_OURS: [], _PEER: []}
        for build in map(str, range(rounds + 1)):
            image = registry.push(f"train:{build}", layers=base, files={"build": build})
            for name, command in ((_OURS, ours), (_PEER, peer)):
                samples[name].append(_run([*command, image, "cat", "/build"], build, stores[name]))
    return samples


def _files(number: int, count: int) -> dict[str, bytes]:
    """Return one layer's files, which compress to about half."""
    source = random.Random(number)
    names = (f"opt/{number}/{n // _FILES_PER_DIRECTORY}/{n}" for n in range(count))
    return {name: source.randbytes(_FILE_BYTES // 2) * 2 for name in names}


def _run(argv: list[str], expected: str, store: Path) -> tuple[float, float]:
    # Flush earlier writes, so that they do not slow down this measurement.
    os.sync()
    before_mb, began_s = _used_mb(store), time.monotonic()
    done = subprocess.run(argv, check=False, capture_output=True, text=True, timeout=_TIMEOUT_S)
    elapsed_s = time.monotonic() - began_s
    if done.returncode or done.stdout.strip() != expected:
        raise BenchFailed(f"{' '.join(argv)}: {done.stdout}{done.stderr}")
    return elapsed_s, _used_mb(store) - before_mb


def _used_mb(path: Path) -> float:
    return int(subprocess.check_output(["du", "-skx", path]).split()[0]) / 1024


@contextlib.contextmanager
def _network_of(pid: int) -> Iterator[None]:
    """Move this thread and its future child processes into the network namespace of `pid`."""

    def enter(fd: int) -> None:
        if ctypes.CDLL(None, use_errno=True).setns(fd, 0):
            raise BenchFailed(f"setns: {os.strerror(ctypes.get_errno())}")

    with (
        Path("/proc/thread-self/ns/net").open() as own,
        Path(f"/proc/{pid}/ns/net").open() as other,
    ):
        enter(other.fileno())
        try:
            yield
        finally:
            enter(own.fileno())
