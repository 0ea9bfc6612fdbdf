"""Run spark-submit against a shared cluster or a cluster of its own."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import psutil

from frameworks.common.worker_pool import MAX_WORKERS
from frameworks.runtime.java_properties import format_properties
from frameworks.runtime.private_files import write_private
from frameworks.runtime.tether import tethered
from frameworks.spark import shared
from frameworks.spark.cluster import POLL_S, ClusterOptions, SparkCluster, client_environment
from frameworks.spark.core import settings
from frameworks.spark.core.scaling import Limits
from frameworks.spark.installation import Installation
from mesos_py.base.exit_codes import of_signal
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.telemetry import logs

log = logs.get("spark")

_PREFIX: Final = "mesos-py-spark-"
_STOP_S: Final = 15.0
# These are fixed when a cluster starts.
_CLUSTER_PROPERTIES: Final = (settings.ROLE, settings.USER)


def run_alone(
    spark: Installation,
    conf: Mapping[str, str],
    arguments: Sequence[str],
    *,
    master: str,
    name: str,
    host: str,
) -> int:
    """Run an application on a cluster that lives only as long, and return its exit code."""
    # Unwind on SIGTERM too, so that the framework is torn down.
    signal.signal(signal.SIGTERM, _exit)
    with tempfile.TemporaryDirectory(prefix=_PREFIX) as directory:
        options = ClusterOptions(
            master=master,
            name=name,
            directory=Path(directory),
            limits=Limits(max_workers=MAX_WORKERS),
            host=host,
            grow=True,
        )
        with SparkCluster(spark, conf, options) as cluster:

            def step() -> None:
                cluster.step()
                for problem in filter(None, cluster.applications.values()):
                    raise MesosPyError(f"the application cannot run: {problem}")

            code = _run_driver(spark, cluster.conf, arguments, Path(directory), step)
            # A late failure of the cluster does not matter to a finished application.
            with contextlib.suppress(MesosPyError):
                cluster.step()
            if code == 0 and not cluster.was_used:
                log.warning("the application did not use the cluster; does it set its own master?")
            return code


def run_shared(
    spark: Installation, conf: Mapping[str, str], arguments: Sequence[str], state_dir: Path
) -> int:
    """Run an application on the cluster of `spark up`, and return its exit code."""
    signal.signal(signal.SIGTERM, _exit)
    base = shared.read_conf(state_dir)
    own = settings.application_conf({settings.CORES.name: base[settings.CORES.name], **conf})
    merged = {**base, **own, "spark.master": base["spark.master"]}
    for each in _CLUSTER_PROPERTIES:
        if each.of(merged) != each.of(base):
            raise InvalidValue(each.name, conf[each.name], "must be given to `spark up` instead")
    for size in (settings.CORES, settings.MEMORY):
        if size.of(merged) > size.of(base):
            reason = f"exceeds the shared cluster's workers, which allow {base[size.name]}"
            raise InvalidValue(size.name, conf[size.name], reason)

    def step() -> None:
        if shared.read_status(state_dir) is None:
            raise MesosPyError(f"the Spark cluster in {state_dir} has stopped")

    with tempfile.TemporaryDirectory(prefix=_PREFIX) as directory:
        return _run_driver(spark, merged, arguments, Path(directory), step)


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
    argv = [spark.program("spark-submit"), "--master", conf["spark.master"]]
    argv += ["--properties-file", str(path), *arguments]
    driver = subprocess.Popen(tethered(argv), env=os.environ | client_environment(spark, conf))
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
