"""A Dask array computation: `MesosCluster` against `dask scheduler` and `dask worker`.

Run as a module, this is the client.
"""

from __future__ import annotations

import functools
import json
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import click

from bench.engines.compare import TIMEOUT_S, WORKERS, compare
from bench.processes import LOOPBACK, Processes
from bench.report import Result


def run(quick: bool) -> Result:
    size = 2_000 if quick else 32_000
    title = f"dask: x + x.T on a {size:,} x {size:,} array, {WORKERS} workers"
    return compare("dask", title, functools.partial(_run_job, size), 1 if quick else 7)


def _run_job(size: int, running: Processes, master: str | None) -> dict[str, Any]:
    if master is None:
        dask = [sys.executable, "-m", "dask"]
        where = ["--scheduler-file", str(running.directory / "scheduler.json")]
        listen = ["--host", LOOPBACK, "--dashboard-address", f"{LOOPBACK}:0"]
        running.start("scheduler", [*dask, "scheduler", *where, *listen, "--port", "0"])
        for number in range(WORKERS):
            limits = ["--nthreads", "1", "--memory-limit", "1GiB"]
            limits += ["--local-directory", str(running.directory)]
            running.start(f"worker-{number}", [*dask, "worker", *where, *listen, *limits])
    else:
        where = ["--master", master]
    argv = [sys.executable, "-m", __name__, str(size), *where]
    output: dict[str, Any] = running.run("job", argv, TIMEOUT_S)
    return output


@click.command()
@click.argument("size", type=int)
@click.option("--master")
@click.option("--scheduler-file")
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(size: int, master: str | None, scheduler_file: str | None, out: Path) -> None:
    import dask.array as da
    from distributed import Client

    with ExitStack() as stack:
        cluster = None
        if master is not None:
            from frameworks.dask import MesosCluster

            # The manual setup has no TLS either.
            cluster = stack.enter_context(MesosCluster(master, n_workers=WORKERS, security=False))
        client = stack.enter_context(Client(cluster, scheduler_file=scheduler_file))
        client.wait_for_workers(WORKERS)
        start_s = time.monotonic()
        x = da.random.default_rng(1).integers(1000, size=(size, size), chunks=1000)
        answer = int(((x + x.T) % 7).sum().compute())
        out.write_text(json.dumps({"job_s": time.monotonic() - start_s, "answer": answer}))


if __name__ == "__main__":
    main()
