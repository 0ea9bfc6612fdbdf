"""A long-running cluster that applications share, and its state directory."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import os
import shlex
import shutil
import signal
import time
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import psutil

from frameworks.runtime.java_properties import format_properties, read_properties
from frameworks.runtime.liveness import wait_for_exit
from frameworks.runtime.private_files import write_private
from frameworks.spark.cluster import POLL_S, ClusterOptions, SparkCluster, client_environment
from frameworks.spark.installation import OWN_LAUNCH, SITE_FILE, Installation, exports
from frameworks.spark.standalone import LOG_FILE
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.base.prctl import TETHER
from mesos_py.base.state_directories import state_directory
from mesos_py.errors import Conflict, InvalidValue, MesosPyError
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.telemetry import logs
from mesos_py.version import VERSION

log = logs.get("spark")

STATE_VARIABLE: Final = "MESOS_PY_SPARK_STATE_DIR"
DEFAULTS_FILE: Final = "spark-defaults.conf"
# The cluster's warning log. Every running Spark driver copies new lines to its own stderr.
WARNINGS_FILE: Final = "spark-conf/warnings.log"
_CONF_DIR: Final = "spark-conf"
_ENV_FILE: Final = "env.sh"
_STATUS_FILE: Final = "status.json"
_DOWN_S: Final = 60.0


def default_directory() -> Path:
    return state_directory("spark")


def user_conf_dir(spark: Installation) -> Path:
    """Return Spark's configuration directory, ignoring the generated one that env.sh selects."""
    given = Path(os.environ.get("SPARK_CONF_DIR") or spark.home / "conf").absolute()
    generated = given == Path(os.environ.get(STATE_VARIABLE, ""), _CONF_DIR)
    return spark.home / "conf" if generated else given


def serve(
    spark: Installation,
    conf: Mapping[str, str],
    options: ClusterOptions,
    ready: Callable[[Path], None],
) -> None:
    """Run the cluster until SIGTERM or SIGINT. `ready` receives the path of env.sh.

    Raises Conflict if the state directory is in use, and any error of the cluster.
    """
    directory = options.directory
    cluster = SparkCluster(spark, conf, options, lambda text: _warn(directory, text))
    for name in (_CONF_DIR, _ENV_FILE, _STATUS_FILE):
        if (directory / name).exists() and not (directory / LOG_FILE).exists():
            reason = f"contains {name}, which would be replaced; use a directory of its own"
            raise InvalidValue("--state-dir", str(directory), reason)
    try:
        lock = DirectoryLock(directory)
    except InvalidValue as error:
        raise InvalidValue("--state-dir", error.value, error.reason) from None
    log.info("Spark wrapper starting", version=VERSION)
    _remove_files(directory)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with contextlib.suppress(KeyboardInterrupt), cluster:
            _write_client_files(spark, cluster.conf, directory)
            status = _write_status(cluster, spark, options, {})
            log.info("Spark master started", url=status["url"], ui=status["ui"] or "closed")
            ready(directory / _ENV_FILE)
            while True:
                cluster.step()
                status = _write_status(cluster, spark, options, status)
                time.sleep(POLL_S)
    finally:
        _remove_files(directory)
        lock.release()


def read_status(directory: Path) -> dict[str, Any] | None:
    """Return the status of the cluster in `directory`, or None if it is not running."""
    path = directory / _STATUS_FILE
    try:
        status: dict[str, Any] = json.loads(path.read_text())
        pop_format(path, status)
        # A killed `up` leaves its status behind, but not its lock.
        with (directory / DirectoryLock.NAME).open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return status
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise MesosPyError(f"cannot read {path}: {error}") from None
    return None


def read_conf(directory: Path) -> dict[str, str]:
    """Return the properties with which applications run on the cluster in `directory`."""
    return read_properties(directory / _CONF_DIR / DEFAULTS_FILE)


def fingerprint(master: str) -> str:
    """Identify a master address without the password that it may contain."""
    return hashlib.sha256(master.rpartition("@")[2].encode()).hexdigest()[:16]


def shut_down(directory: Path, *, force: bool) -> bool:
    """Stop the cluster and return whether it was running.

    Raises Conflict if applications are running, unless `force` is set.
    """
    status = read_status(directory)
    if status is not None and status["applications"] and not force:
        # The status may not show yet that an application has just finished.
        time.sleep(4 * POLL_S)
        status = read_status(directory)
    if status is None:
        return False
    if status["applications"] and not force:
        names = ", ".join(app["id"] for app in status["applications"][:10])
        raise Conflict(f"applications are running: {names}; wait for them, or use --force")
    with contextlib.suppress(psutil.NoSuchProcess):
        process = psutil.Process(status["pid"])
        process.terminate()
        if not wait_for_exit(process, _DOWN_S):
            raise MesosPyError(f"`spark up` (PID {process.pid}) still runs after {_DOWN_S:g} s")
    return True


def _write_client_files(spark: Installation, conf: Mapping[str, str], directory: Path) -> None:
    """Write a Spark configuration directory for this cluster, and env.sh, which selects it."""
    conf_dir = directory / _CONF_DIR
    write_private(conf_dir / DEFAULTS_FILE, format_properties(conf))
    write_private(directory / WARNINGS_FILE, "")
    variables = client_environment(spark, conf)
    write_private(conf_dir / SITE_FILE, _site_script(spark, variables, directory))
    for path in user_conf_dir(spark).glob("*"):
        if not (conf_dir / path.name).exists():
            (conf_dir / path.name).symlink_to(path)
    variables |= {"SPARK_CONF_DIR": str(conf_dir), STATE_VARIABLE: str(directory)}
    write_private(directory / _ENV_FILE, exports(variables))


def _site_script(spark: Installation, variables: Mapping[str, str], directory: Path) -> str:
    """Return a spark-env.sh that sources the user's spark-env.sh and tails the warning log.

    The Spark master cannot send a warning to a driver. The output of `tail` reaches the driver's
    stderr, because the shell that sources this script then execs the driver's JVM.
    """
    site = shlex.quote(str(user_conf_dir(spark) / SITE_FILE))
    follow = shlex.join(["tail", "-n", "0", "-f", str(directory / WARNINGS_FILE)])
    address = {name: value for name, value in variables.items() if name == "SPARK_LOCAL_IP"}
    return (
        f"if [[ -f {site} && ! {site} -ef $BASH_SOURCE ]]; then . {site}; fi\n"
        f'[ -z "${{{OWN_LAUNCH}:-}}" ] || return 0\n'
        f"{exports(address)}"
        f"{shlex.join(TETHER)} $$ {follow} </dev/null >&2 2>/dev/null &\n"
    )


def _warn(directory: Path, text: str) -> None:
    log.warning("warning for applications", text=text)
    with contextlib.suppress(OSError), (directory / WARNINGS_FILE).open("a") as file:
        file.write(f"mesos-py: {logs.one_line(text)}\n")


def _write_status(
    cluster: SparkCluster, spark: Installation, options: ClusterOptions, before: dict[str, Any]
) -> dict[str, Any]:
    """Write the status if it differs from `before`, and return it."""
    view = cluster.workers.view
    status = {
        "pid": os.getpid(),
        "master": fingerprint(options.master),
        "framework_id": cluster.workers.framework_id,
        "version": spark.version,
        "url": cluster.conf["spark.master"],
        "ui": cluster.ui_url,
        "applications": [
            asdict(app) | {"problem": problem} for app, problem in cluster.applications.items()
        ],
        "workers": [asdict(each) for each in view.workers],
        "waiting": view.waiting,
    }
    if status != before:
        write_private(options.directory / _STATUS_FILE, json.dumps({FORMAT_KEY: 1, **status}))
        known = {app["id"] for app in before.get("applications", ()) if app["problem"]}
        for app, problem in cluster.applications.items():
            if problem and app.id not in known:
                advice = "ask for less, or restart `spark up` with larger workers"
                _warn(options.directory, f"{app.id} ({app.name}) cannot run: {problem}; {advice}")
    return status


def _remove_files(directory: Path) -> None:
    for name in (_STATUS_FILE, _ENV_FILE):
        (directory / name).unlink(missing_ok=True)
    shutil.rmtree(directory / _CONF_DIR, ignore_errors=True)
