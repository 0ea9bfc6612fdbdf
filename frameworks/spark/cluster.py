"""A Spark standalone cluster: a master on this machine, and workers that follow its demand."""

from __future__ import annotations

import json
import os
import secrets
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from frameworks.runtime.addresses import own_address
from frameworks.runtime.elastic_workers import ElasticWorkers, WorkerCommand, default_python
from frameworks.spark import worker
from frameworks.spark.core import containers, settings
from frameworks.spark.core.replies import Application
from frameworks.spark.core.scaling import Limits, Scaler, Shortages
from frameworks.spark.installation import Installation
from frameworks.spark.standalone import SparkMaster
from mesos_py.base.address import is_loopback
from mesos_py.base.local_hosts import is_local_agent
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.pools.core.executor_pool import ExecutorSize
from mesos_py.pools.task_secrets import is_secure
from mesos_py.security.defaults import default_role
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs

log = logs.get("spark")

POLL_S: Final = 0.5
OUT_OF_MEMORY: Final = "out of memory"
_UNRESPONSIVE_S: Final = 120.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterOptions:
    """The settings of a cluster that are not Spark properties.

    Attributes:
        directory: Existing private directory for the Spark master's files.
        host: Address of the Spark master, or "" for the one on the route to the Mesos master.
        grow: Whether workers get as much memory as the applications ask for.
        python: Whether applications may start Python processes on the workers.
        uris: Uploads for the workers, whose sandboxes are then on PYTHONPATH.
    """

    master: str
    name: str
    directory: Path
    limits: Limits
    host: str = ""
    port: int = 0
    ui_port: int = 0
    grow: bool = False
    python: bool = True
    uris: Sequence[str] = ()


class SparkCluster:
    """A context manager that runs the cluster. Call `step` every `POLL_S` on the main thread.

    Attributes:
        conf: The properties with which an application runs on this cluster.
        applications: The running applications, each with the reason why it cannot run, or "".
        was_used: Whether any application has registered.
    """

    def __init__(
        self,
        spark: Installation,
        conf: Mapping[str, str],
        options: ClusterOptions,
        warn: Callable[[str], None],
    ) -> None:
        """Validate the settings without starting anything. Raises InvalidValue.

        `warn` is called on any thread with a line for the applications' users.
        """
        self._warn = warn
        identity = Identity.from_environment(master=options.master)
        self._private = is_secure(identity)
        self._spark = spark
        self._options = options
        self.conf = settings.cluster_conf(
            conf, spark.release, secure=self._private, secret=secrets.token_hex(32)
        )
        self.applications: dict[Application, str] = {}
        self.was_used = False
        self.ui_url = ""
        # With uploads, pass the user's PYTHONPATH to the workers separately. Left in the Spark
        # properties, it would replace the search path on which executors find the uploaded files.
        self._python_path = self.conf.pop(settings.PYTHON_PATH, "") if options.uris else ""
        self._ui_port = options.ui_port or settings.UI_PORT.of(conf)
        self._sizing = sizing = settings.Sizing.of(self.conf, python=options.python)
        self._heap_mb = sizing.heap_mb
        self._scaler = Scaler(
            options.limits,
            sizing.cores,
            sizing.heap_mb,
            grow=options.grow,
            default_cores=settings.DEFAULT_CORES.of(conf),
        )
        self._shortages = Shortages(sizing.cores)
        self._failure: MesosPyError | None = None
        self._answered_s = 0.0
        self._host = options.host
        self._master: SparkMaster
        self.workers = ElasticWorkers(
            options.master,
            identity,
            engine="spark",
            name=options.name,
            role=settings.ROLE.of({settings.ROLE.name: default_role(), **conf}),
            user=settings.USER.of(conf),
            size=sizing.task_size(sizing.heap_mb),
            command=self._command,
            failed=self._failed,
            out_of_memory=self._out_of_memory,
            container=containers.container_of(conf),
        )

    def __enter__(self) -> Self:
        options, master = self._options, None
        if names := sorted(self._spark.site.keys() & settings.OVERRIDDEN_VARIABLES):
            log.warning("the daemons ignore variables of spark-env.sh", names=",".join(names))
        for text in settings.count_warnings(self.conf):
            self._warn(text)
        try:
            master_host = self.workers.start()
            self._host = host = self._host or own_address(master_host, "--host")
            # The UI has no login for browsers, so it opens only for a user who names its port.
            private = self._private or not self._ui_port
            self._master = master = SparkMaster(
                self._spark, options.directory, host, self._ui_port, private=private
            )
            url = master.start(self.conf, options.port)
        except BaseException:
            self.workers.stop()
            if master is not None:
                master.stop()
            raise
        self.conf = {"spark.driver.host": host, **self.conf, "spark.master": url}
        self.ui_url = master.ui_url
        self._answered_s = time.monotonic()
        return self

    def __exit__(self, *exc_info: object) -> None:
        try:
            self.workers.stop()
        finally:
            self._master.stop()

    def step(self) -> None:
        """Resize the cluster once. Raises MesosPyError if it can no longer work."""
        if self._failure is not None:
            raise self._failure
        try:
            state = self._master.state()
            requests = {
                app: request
                for app in state.applications
                if (request := self._master.request(app.id)) is not None
            }
        except Unavailable as error:
            if time.monotonic() - self._answered_s > _UNRESPONSIVE_S:
                raise MesosPyError(
                    f"the Spark master has not answered for {_UNRESPONSIVE_S:g} s: {error}"
                ) from None
            log.warning("the Spark master did not answer", reason=error.message)
            return
        self._answered_s = now_s = time.monotonic()
        active = set(self.workers.view.active)
        listed = [each for each in state.workers if each.name in active]
        decision = self._scaler.decide(listed, requests, now_s)
        self.workers.observe({each.name: each.busy for each in listed})
        self.workers.scale(
            decision.count,
            needed=decision.needed,
            retire=decision.retire,
            size=self._sizing.task_size(decision.heap_mb),
        )
        self.applications = {app: decision.unfit.get(app.id, "") for app in requests}
        self.was_used |= bool(requests or state.completed)
        fitting = {app: each for app, each in requests.items() if app.id not in decision.unfit}
        for text in self._shortages.warnings(fitting, self._obstacle(decision.count), now_s):
            self._warn(text)

    def _obstacle(self, target: int) -> str:
        """Return the reason why no further worker is starting, or ""."""
        view, limit = self.workers.view, self._options.limits.max_workers
        if len(view.active) < target and view.waiting:
            return f"{view.waiting}; see `mesos-py explain {self.workers.framework_id}`"
        if sum(each.state == "busy" for each in view.workers) >= limit:
            option = "" if self._options.grow else " (`spark up --max-workers`)"
            return f"the cluster has reached its worker limit of {limit}{option}"
        return ""

    def _command(self, name: str, host: str, size: ExecutorSize) -> WorkerCommand:
        self._heap_mb, uris = size.mem_mb, self._options.uris
        given = {
            "name": name,
            "url": self.conf["spark.master"],
            "master_host": self._host,
            # Distinct addresses let Spark tell the agents of `mesos-py local` apart.
            "host": host if is_local_agent(host) else "",
            "cores": size.slots,
            "heap_mb": size.mem_mb,
            "conf": settings.daemon_conf(self.conf),
            "paths": self._spark.environment,
            "home": settings.HOME.of(self.conf),
            "devices": self._sizing.devices,
            "version": self._spark.version,
            "uploads": bool(uris),
            "python_path": self._python_path,
        }
        # -P: files in the sandbox must not shadow our modules.
        argv = [_worker_python(self.conf), "-P", "-m", worker.MODULE]
        env = {worker.SETTINGS_VARIABLE: json.dumps(given)}
        if settings.SECRET not in self.conf:
            return WorkerCommand(argv, env, {}, uris)
        env[settings.SECRET_VARIABLE] = self.conf[settings.SECRET]
        return WorkerCommand(argv, {}, env, uris)

    def _out_of_memory(self, name: str, reason: str) -> None:
        # The JVM enforces the heap limit itself, so an out-of-memory kill is due to memory outside
        # the heap. Advise raising the overhead, not the heap size.
        self._warn(
            f"{OUT_OF_MEMORY} on {name} ({reason}): raise {settings.OVERHEAD.name}, now "
            f"{self._sizing.overhead_mb(self._heap_mb)}m, with --conf of "
            f"`spark {'submit' if self._options.grow else 'up'}`"
        )

    def _failed(self, error: MesosPyError) -> None:
        self._failure = error


def _worker_python(conf: Mapping[str, str]) -> str:
    return settings.PYTHON.of(conf) or default_python(in_image=bool(containers.IMAGE.of(conf)))


def client_environment(spark: Installation, conf: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that a driver needs in addition to the current ones."""
    variables = spark.environment
    given = {**os.environ, **spark.site}
    if "PYSPARK_PYTHON" not in given:
        # Spark's default, python3, would leave the virtual environment on the agents.
        variables["PYSPARK_PYTHON"] = _worker_python(conf)
        variables["PYSPARK_DRIVER_PYTHON"] = given.get("PYSPARK_DRIVER_PYTHON", sys.executable)
    if is_loopback(host := conf.get("spark.driver.host", "")):
        # Without this variable, the driver's UI listens on all addresses.
        variables["SPARK_LOCAL_IP"] = os.environ.get("SPARK_LOCAL_IP", host)
    return variables
