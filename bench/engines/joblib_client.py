"""A script, `joblib_client.py BACKEND WORKERS CALLS MASTER --out FILE`, whose calls share data."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path
from typing import Any, Final

ARRAY_MB: Final = 20


def score(array: Any, index: int) -> float:
    return float(array.sum() + array[index])


def _memory_mb(field: str) -> float:
    return int(Path("/proc/self/status").read_text().split(f"{field}:")[1].split()[0]) / 1024


def main() -> None:
    import joblib
    import numpy as np

    backend, workers, calls, master, _, out = sys.argv[1:]
    if backend == "mesos":
        from mesos_py.futures import register_joblib

        register_joblib(master=master)
    # Use random numbers, because equal blocks within the array would also be stored only once.
    array = np.random.default_rng(0).integers(1000, size=ARRAY_MB * 2**20 // 8)
    before_mb, start_s = _memory_mb("VmRSS"), time.perf_counter()
    # Submit all calls at once, as joblib would for a cluster with many workers.
    loop = joblib.Parallel(int(workers), backend=backend, pre_dispatch="all")
    results = loop(joblib.delayed(score)(array, n) for n in range(int(calls)))
    found = {"took_s": time.perf_counter() - start_s, "grown_mb": _memory_mb("VmHWM") - before_mb}
    if results != [score(array, n) for n in range(int(calls))]:
        sys.exit("the results are wrong")
    Path(out).write_text(json.dumps(found))


if __name__ == "__main__":
    main()
