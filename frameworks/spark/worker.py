"""The program of a worker task: a Spark worker that is decommissioned on SIGTERM."""

from __future__ import annotations

import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Final

import psutil

from frameworks.runtime.addresses import own_address
from frameworks.runtime.java_properties import format_properties
from frameworks.runtime.liveness import is_alive
from frameworks.runtime.private_files import write_private
from frameworks.runtime.worker_devices import addresses
from frameworks.spark.core import containers, settings
from frameworks.spark.core.replies import TASK_RESOURCE
from frameworks.spark.installation import Installation, find_installation
from mesos_py.errors import MesosPyError

MODULE: Final = "frameworks.spark.worker"
# A JSON object; see `SparkCluster._command`.
SETTINGS_VARIABLE: Final = "MESOS_PY_SPARK_WORKER"
# The sandbox subdirectory that keeps the worker's own files apart from uploaded files.
_OWN_DIR: Final = ".spark"
_SIGNALS: Final = {signal.SIGTERM, signal.SIGCHLD}
_POLL_S: Final = 0.5
_CONNECT_S: Final = 10.0


def _find_spark(given: dict[str, Any]) -> Installation:
    """Use the driver's paths where they exist on this agent, and this agent's own otherwise."""
    paths = {name: path for name, path in given["paths"].items() if Path(path).is_dir()}
    if given.get("home"):
        paths["SPARK_HOME"] = given["home"]
    spark = find_installation({**os.environ, **paths})
    if spark.version != given["version"]:
        raise MesosPyError(
            f"Spark {spark.version} in {spark.home} differs from the Spark master's "
            f"{given['version']}: install the same version on all agents"
        )
    return spark


def _check_reachable(url: str) -> None:
    """Fail now, because the worker itself would retry for many minutes."""
    host, _, port = url.removeprefix("spark://").rpartition(":")
    try:
        socket.create_connection((host, int(port)), _CONNECT_S).close()
    except OSError as error:
        raise MesosPyError(
            f"cannot reach the Spark master at {url}: {error}; set --host to an address of the "
            "client that this agent can reach"
        ) from None


def _declare_resources(given: dict[str, Any], path: Path) -> dict[str, str]:
    """Write the worker's Spark resources file to `path`, and return the matching properties."""
    found = {TASK_RESOURCE: [given["name"]]}
    for name, count in given["devices"].items():
        found[name] = addresses(containers.cluster_name(name), count, os.environ)
    entries = [
        {"id": {"componentName": "spark.worker", "resourceName": name}, "addresses": own}
        for name, own in found.items()
    ]
    write_private(path, json.dumps(entries))
    amounts = {f"spark.worker.resource.{name}.amount": str(len(own)) for name, own in found.items()}
    return amounts | {"spark.worker.resourcesFile": str(path)}


def _start(given: dict[str, Any], sandbox: Path) -> subprocess.Popen[bytes]:
    spark = _find_spark(given)
    _check_reachable(given["url"])
    host = given["host"] or own_address(given["master_host"], "--host")
    own = sandbox / _OWN_DIR
    conf = given["conf"] | _declare_resources(given, own / "resources.json")
    if spark.has_ui_login:
        # The UI serves the executors' logs and cannot be turned off, so discard its key.
        conf |= settings.ui_login_conf(secrets.token_urlsafe(48))
    write_private(own / "worker.conf", format_properties(conf))
    variables = {
        # The address of the web UI.
        "SPARK_LOCAL_IP": "127.0.0.1",
        "SPARK_LOCAL_DIRS": str(own / "scratch"),
        "SPARK_DAEMON_MEMORY": f"{settings.DAEMON_HEAP_MB}m",
    }
    if given["uploads"]:
        rest = given["python_path"] or {**os.environ, **spark.site}.get("PYTHONPATH")
        variables["PYTHONPATH"] = f"{sandbox}:{rest}" if rest else str(sandbox)
    argv = [*spark.command("spark-class", variables), "org.apache.spark.deploy.worker.Worker"]
    argv += ["--host", host, "--port", "0", "--webui-port", "0"]
    argv += ["--cores", str(given["cores"]), "--memory", f"{given['heap_mb']}m"]
    argv += ["--work-dir", str(sandbox / "work"), "--properties-file", str(own / "worker.conf")]
    env = os.environ | spark.environment | {"SPARK_DAEMON_JAVA_OPTS": settings.DAEMON_JAVA_OPTIONS}
    # Its own process group keeps the task's SIGTERM from the JVMs, which would exit at once.
    return subprocess.Popen([*argv, given["url"]], env=env, process_group=0)


def _decommission(worker: subprocess.Popen[bytes]) -> None:
    """Let the executors finish their tasks and move their blocks, then stop the worker."""
    worker.send_signal(signal.SIGPWR)
    time.sleep(_POLL_S)
    # spark-class can leave a zombie shell among the worker's children.
    while worker.poll() is None and any(map(is_alive, psutil.Process(worker.pid).children())):
        time.sleep(_POLL_S)
    worker.terminate()
    worker.wait()


def main() -> None:
    # Change to the sandbox, because an image may set a different working directory.
    os.chdir(os.environ.get("MESOS_SANDBOX", "."))
    sandbox = Path.cwd()
    try:
        worker = _start(json.loads(os.environ.pop(SETTINGS_VARIABLE)), sandbox)
    except MesosPyError as error:
        sys.exit(error.message)
    signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    try:
        while worker.poll() is None:
            if signal.sigwait(_SIGNALS) == signal.SIGTERM:
                _decommission(worker)
                return
        sys.exit(f"the Spark worker exited with status {worker.returncode}")
    finally:
        shutil.rmtree(sandbox / _OWN_DIR / "scratch", ignore_errors=True)


if __name__ == "__main__":
    main()
