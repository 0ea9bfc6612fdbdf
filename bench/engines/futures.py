"""Time trivial calls on `ClusterExecutor`, Dask's `LocalCluster`, Ray and `ProcessPoolExecutor`.

Also measure joblib calls that share an array, on the back ends `mesos` and `loky`.
"""

from __future__ import annotations

import sys
from importlib import metadata
from typing import Final

from bench.engines import futures_client, joblib_client
from bench.engines.compare import TIMEOUT_S, WORKERS, start_cluster
from bench.processes import ROOT, processes
from bench.report import Result, Row, step
from bench.stats import Spread

RAY_VERSION: Final = "2.61.0"
_RAY_VENV: Final = ROOT / ".cache" / "ray"
_ENGINES: Final = {
    "mesos-py": "ClusterExecutor",
    "dask": "Dask LocalCluster",
    "ray": "Ray",
    "processes": "ProcessPoolExecutor",
}
_BACKENDS: Final = ("mesos", "loky")


def run(quick: bool) -> Result:
    calls, rounds = (200, 1) if quick else (10_000, 5)
    # Skip Ray in quick mode, which must work without downloading packages.
    engines = [each for each in _ENGINES if not (quick and each == "ray")]
    if "ray" in engines:
        _install_ray()
    runs: dict[str, list[dict[str, float]]] = {each: [] for each in (*engines, *_BACKENDS)}
    sharing = 10 if quick else 100
    for number in range(rounds):
        for engine in reversed(engines) if number % 2 else engines:
            runs[engine].append(_measure(engine, calls))
        for backend in reversed(_BACKENDS) if number % 2 else _BACKENDS:
            runs[backend].append(_measure_joblib(backend, sharing))

    def spread(engine: str, key: str) -> Spread:
        return Spread.of([each[key] for each in runs[engine]])

    rows = [
        Row(f"{what}, {_ENGINES[each]}", spread(each, key), unit, each != "mesos-py", digits=digits)
        for key, what, unit, digits in (
            ("first_s", "first result", "s", 2),
            ("trip_ms", "round trip", "ms", 2),
            ("short_rate", f"{calls // 10:,} calls", "calls/s", 0),
            ("rate", f"{calls:,} calls", "calls/s", 0),
        )
        for each in engines
    ]
    shared = f"{sharing} joblib calls share {joblib_client.ARRAY_MB} MB"
    rows += [
        Row(f"{shared}: {what}, {each}", spread(each, key), unit, each != "mesos", digits=digits)
        for key, what, unit, digits in (
            ("grown_mb", "client growth", "MB", 0),
            ("took_s", "time", "s", 2),
        )
        for each in _BACKENDS
    ]
    grown_mb = spread("mesos", "grown_mb").median
    first_s = spread("mesos-py", "first_s").median
    trip, rate = (
        spread("mesos-py", key).median / spread("dask", key).median for key in ("trip_ms", "rate")
    )
    versions = {"dask": metadata.version("distributed"), "ray": None if quick else RAY_VERSION}
    versions["joblib"] = metadata.version("joblib")
    return Result(
        name="futures",
        title=f"futures: trivial calls on {WORKERS} workers",
        rows=rows,
        aim="at most 0.5 x Dask's round trip, at least 3 x its rate, first result under 1 s, "
        "client growth under 100 MB",
        reached=f"{trip:.2f} x the round trip, {rate:.1f} x the rate, first in {first_s:.2f} s, "
        f"growth of {grown_mb:.0f} MB",
        met=trip <= 0.5 and rate >= 3 and first_s < 1 and grown_mb < 100,
        parameters={"workers": WORKERS, "calls": calls, "rounds": rounds, **versions},
        details=dict(runs),
    )


def _install_ray() -> None:
    pip = _RAY_VENV / "bin" / "pip"
    with processes() as running:
        if not pip.exists():
            running.finish("venv", [sys.executable, "-m", "venv", str(_RAY_VENV)], TIMEOUT_S)
        install = ["--disable-pip-version-check", "install", "-q", f"ray=={RAY_VERSION}"]
        running.finish("pip", [str(pip), *install], TIMEOUT_S)


@step
def _measure(engine: str, calls: int) -> dict[str, float]:
    python = [sys.executable]
    if engine == "ray":
        # Run Ray in a private network namespace, because it listens on all interfaces and sends
        # usage statistics.
        isolated = [str(ROOT / "tools" / "isolated.sh"), "env", "RAY_USAGE_STATS_ENABLED=0"]
        python = [*isolated, str(_RAY_VENV / "bin" / "python")]
    with processes() as running:
        master = start_cluster(running) if engine == "mesos-py" else "-"
        argv = [*python, "-P", futures_client.__file__, engine, str(WORKERS), str(calls), master]
        found: dict[str, float] = running.run("client", argv, TIMEOUT_S)
    return found


@step
def _measure_joblib(backend: str, calls: int) -> dict[str, float]:
    with processes() as running:
        master = start_cluster(running) if backend == "mesos" else "-"
        argv = [sys.executable, "-P", joblib_client.__file__, backend, str(WORKERS), str(calls)]
        found: dict[str, float] = running.run("client", [*argv, master], TIMEOUT_S)
    return found
