"""Run spark-submit against a shared cluster or a cluster of its own."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import click
import psutil

from frameworks.common.worker_pool import MAX_WORKERS
from frameworks.runtime.java_properties import format_properties
from frameworks.runtime.private_files import write_private
from frameworks.runtime.temporary import temporary_directory
from frameworks.spark import shared
from frameworks.spark.cluster import (
    OUT_OF_MEMORY,
    POLL_S,
    ClusterOptions,
    SparkCluster,
    client_environment,
)
from frameworks.spark.core import settings
from frameworks.spark.core.scaling import Limits
from frameworks.spark.installation import Installation
from mesos_py.base.exit_codes import of_signal
from mesos_py.base.prctl import tethered
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs

log = logs.get("spark")

_PREFIX: Final = "mesos-py-spark-"
_STOP_S: Final = 15.0
# An agent reports an out-of-memory kill only after a few seconds, by when the driver may be gone.
_REPORT_S: Final = 5.0


class _Warnings:
    """The cluster's warnings, shown among the driver's output."""

    def __init__(self) -> None:
        self._memory_kill = ""

    def show(self, text: str) -> None:
        if text.startswith(OUT_OF_MEMORY):
            self._memory_kill = text
        click.echo(f"mesos-py: {text}", err=True)

    def await_cause(self, code: int, receive: Callable[[], None] = lambda: None) -> None:
        """Wait briefly for an out-of-memory warning if the application failed without one."""
        deadline_s = time.monotonic() + _REPORT_S
        while code == 1 and not self._memory_kill and time.monotonic() < deadline_s:
            time.sleep(0.1)
            receive()

    def conclude(self, code: int) -> None:
        """Repeat the last out-of-memory warning on failure, because stack traces may hide it."""
        if code and self._memory_kill:
            self.show(self._memory_kill)


def run_alone(
    spark: Installation,
    conf: Mapping[str, str],
    arguments: Sequence[str],
    *,
    master: str,
    name: str,
    host: str,
    python: bool,
    uris: Sequence[str],
) -> int:
    """Run an application on a cluster that lives only as long, and return its exit code."""
    # Unwind on SIGTERM too, so that the framework is torn down.
    signal.signal(signal.SIGTERM, _exit)
    warnings = _Warnings()
    with temporary_directory(_PREFIX) as directory:
        options = ClusterOptions(
            master=master,
            name=name,
            directory=directory,
            limits=Limits(max_workers=MAX_WORKERS),
            host=host,
            grow=True,
            python=python,
            uris=uris,
        )
        with SparkCluster(spark, conf, options, warnings.show) as cluster:

            def step() -> None:
                cluster.step()
                for problem in filter(None, cluster.applications.values()):
                    raise MesosPyError(f"the application cannot run: {problem}")

            code = _run_driver(spark, cluster.conf, arguments, directory, step)
            # A late failure of the cluster does not matter to a finished application.
            with contextlib.suppress(MesosPyError):
                cluster.step()
            if cluster.was_used:
                warnings.await_cause(code)
            elif code == 0:
                log.warning("the application did not use the cluster; does it set its own master?")
    warnings.conclude(code)
    return code


def run_shared(
    spark: Installation,
    conf: Mapping[str, str],
    arguments: Sequence[str],
    state_dir: Path,
    *,
    python: bool,
) -> int:
    """Run an application on the cluster of `spark up`, and return its exit code."""
    signal.signal(signal.SIGTERM, _exit)
    base = shared.read_conf(state_dir)
    merged = settings.shared_conf(base, conf, python=python)
    for name in settings.daemon_changes(base, conf):
        log.warning("property has no effect unless it is given to `spark up`", name=name)
    warnings = _Warnings()
    for text in settings.count_warnings(merged):
        warnings.show(text)
    # Mode "a+" skips old warnings by starting at the end of the file.
    with (
        (state_dir / shared.WARNINGS_FILE).open("a+") as file,
        temporary_directory(_PREFIX) as directory,
    ):

        def relay() -> None:
            for line in file.readlines():
                warnings.show(line.removeprefix("mesos-py: ").rstrip())

        def step() -> None:
            relay()
            if shared.read_status(state_dir) is None:
                raise MesosPyError(f"the Spark cluster in {state_dir} has stopped")

        code = _run_driver(spark, merged, arguments, directory, step)
        relay()
        warnings.await_cause(code, relay)
    warnings.conclude(code)
    return code


def _run_driver(
    spark: Installation,
    conf: Mapping[str, str],
    arguments: Sequence[str],
    directory: Path,
    step: Callable[[], None],
) -> int:
    """Run spark-submit, calling `step` periodically. An exception from it stops the driver."""
    # A file keeps the secret out of the process list.
    path = directory / "application.conf"
    write_private(path, format_properties(conf))
    variables = client_environment(spark, conf)
    argv = [*spark.command("spark-submit", variables), "--master", conf["spark.master"]]
    argv += ["--properties-file", str(path), *arguments]
    # If this process dies, the driver gets SIGTERM, so that it can remove its scratch directories.
    driver = subprocess.Popen(tethered(argv, term=True), env=os.environ | variables)
    try:
        while not _has_exited(driver, POLL_S):
            step()
    finally:
        if driver.poll() is None:
            _stop(driver)
    code = driver.wait()
    return of_signal(-code) if code < 0 else code


def _stop(driver: subprocess.Popen[bytes]) -> None:
    """Stop the driver, and its Python program, which Spark would leave running."""
    children = psutil.Process(driver.pid).children(recursive=True)
    driver.terminate()
    if not _has_exited(driver, _STOP_S):
        driver.kill()
    for child in children:
        with contextlib.suppress(psutil.Error):
            child.terminate()


def _has_exited(process: subprocess.Popen[bytes], timeout_s: float) -> bool:
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(timeout_s)
    return process.returncode is not None


def _exit(number: int, frame: object) -> None:
    raise SystemExit(of_signal(number))
