"""The cluster backend: each executor is a Mesos task, launched on demand.

Executors connect directly to the driver, so a master outage only delays new executors.
"""

from __future__ import annotations

import contextlib
import functools
import getpass
import secrets
import sys
import threading
import time
from collections.abc import Mapping
from typing import Final

from frameworks.rdd import properties
from frameworks.rdd.compat import importer
from frameworks.rdd.driver.backend import BlockServer, Listener
from frameworks.rdd.driver.executor_links import Link
from frameworks.rdd.executor.settings import (
    HASH_SEED_ENV,
    SECRET_VARIABLE,
    Settings,
    certificate_variables,
)
from frameworks.rdd.protocol import transport
from frameworks.rdd.protocol.messages import FromDriver, FromExecutor, Hello, Shutdown
from frameworks.rdd.protocol.transport import TLS_NAME
from frameworks.runtime import sandbox_access
from frameworks.runtime.addresses import address_of, own_address
from mesos_py import (
    FrameworkInfo,
    MasterInfo,
    MesosPyError,
    SchedulerDriver,
    TaskInfo,
    command_task,
    docker_container,
)
from mesos_py.base.local_hosts import LOOPBACK, is_local_agent
from mesos_py.constraints import can_run
from mesos_py.pools.core.executor_pool import (
    ExecutorPool,
    ExecutorSize,
    LaunchExecutor,
    LostExecutor,
)
from mesos_py.pools.core.pool import PoolRules
from mesos_py.pools.job_certificate import JobCertificate
from mesos_py.pools.pool_scheduler import PoolScheduler
from mesos_py.pools.task_secrets import add_secrets, is_secure
from mesos_py.security.identity import Identity
from mesos_py.security.tokens import new_token
from mesos_py.telemetry import logs
from mesos_py.wait_reasons import fetch_findings, main_reason

log = logs.get("rdd.mesos")

# Short, because executors exit without their driver and leave nothing to recover.
_FAILOVER_S: Final = 60.0
_CONNECT_S: Final = 30.0
_KILL_GRACE_S: Final = 5.0
# How long to wait for the agent's status update after an executor disconnects.
_STATUS_TIMEOUT_S: Final = 3.0
_SHUTDOWN_TIMEOUT_S: Final = 10.0
_EXPLAIN_EVERY_S: Final = 10.0
_MB: Final = 2**20
# -P: files in the sandbox must not shadow our modules.
_MODULE: Final = ["-P", "-m", "frameworks.rdd.executor"]


def executor_size(conf: Mapping[str, str]) -> ExecutorSize:
    """Return the configured executor size. Raises InvalidValue."""
    slots = properties.EXECUTOR_CORES.of(conf)
    mem_mb = properties.EXECUTOR_MEMORY.of(conf) // _MB
    overhead_mb = properties.EXECUTOR_OVERHEAD.of(conf) // _MB
    return ExecutorSize(slots, mem_mb, overhead_mb or max(64 * (slots + 1), mem_mb // 10))


def pool_options(conf: Mapping[str, str]) -> PoolRules:
    """Return the configured limits on the number of executors. Raises InvalidValue."""
    if instances := properties.INSTANCES.of(conf):
        bounds = [properties.MIN_EXECUTORS.name]
        if not (properties.DYNAMIC.name in conf and properties.DYNAMIC.of(conf)):
            bounds.append(properties.MAX_EXECUTORS.name)
        conf = {**dict.fromkeys(bounds, str(instances)), **conf}
    limit = properties.MAX_EXECUTORS.of(conf)
    if cores := properties.MAX_CORES.of(conf):
        limit = min(limit, max(1, cores // properties.EXECUTOR_CORES.of(conf)))
    return PoolRules(
        min_size=min(properties.MIN_EXECUTORS.of(conf), limit),
        max_size=limit,
        start_s=properties.START_S.of(conf),
        backoff_first_s=1.0,
        backoff_cap_s=60.0,
    )


class MesosBackend(PoolScheduler[ExecutorPool]):
    """A `Backend` that runs executors as cluster tasks. Also implements `LinkHandler`."""

    elastic = True

    def __init__(self, master: str, conf: Mapping[str, str]) -> None:
        """Configure the backend without starting it. Raises InvalidValue for a bad property."""
        self.listener: Listener
        name = properties.APP_NAME.of(conf) or "rdd"
        self._conf = conf
        self._secret = secrets.token_hex(32)
        self._size = executor_size(conf)
        self._bind = properties.BIND_ADDRESS.of(conf)
        bound = "" if self._bind in ("0.0.0.0", "::") else self._bind
        self._host = properties.DRIVER_HOST.of(conf) or bound
        self._port = properties.DRIVER_PORT.of(conf)
        self._image = properties.IMAGE.of(conf)
        own = "python3" if self._image else sys.executable
        self._python = properties.PYTHON.of(conf) or own
        self._uris = properties.URIS.of(conf)
        prefix = "".join(letter if letter.isalnum() else "-" for letter in name)[:40].strip("-")
        identity = Identity.from_environment(master=master)
        self.is_secure = is_secure(identity)
        # Without TLS, the driver would refuse to connect to another account's executors.
        needs_tls = identity.uses_tls or properties.USER.of(conf)
        tls = JobCertificate.create(TLS_NAME) if needs_tls else None
        self._link = Link(self._secret, self, tls)
        framework = FrameworkInfo(
            name=name,
            user=properties.USER.of(conf) or identity.defaults.user or getpass.getuser(),
            roles=[
                properties.ROLE.of({properties.ROLE.name: identity.defaults.role or "*", **conf})
            ],
            failover_timeout=_FAILOVER_S,
            checkpoint=True,
        )
        super().__init__(
            # Task ids only need to be unique within the framework.
            ExecutorPool(prefix or "rdd", self._size, pool_options(conf)),
            framework,
            master,
            identity,
            connect_timeout_s=_CONNECT_S,
            thread_name="rdd cluster",
        )
        if self._image:
            self._driver.set_filters(constraints=can_run(docker_container(self._image)))
        self._env = properties.executor_environment(conf)
        self._secret_env = certificate_variables(tls)
        if self.is_secure:
            self._secret_env |= {
                SECRET_VARIABLE: self._secret,
                # Agents see this token, so it must not also open the application's ports.
                sandbox_access.TOKEN_VARIABLE: new_token(),
                sandbox_access.CA_VARIABLE: sandbox_access.authorities_of(identity),
            }
        # Registered executor id -> time of disconnection, or None while connected.
        self._joined: dict[str, float | None] = {}
        self._disconnect_reasons: dict[str, str] = {}
        self._master_host = ""
        self._wait_reason = ""
        self._explanation = ""
        self._explain_at_s = 0.0
        self._started = False
        self._all_exited = threading.Event()
        self._all_exited.set()

    # --- Backend: called on any thread -----------------------------------------------------------

    @property
    def blocks(self) -> BlockServer:
        return self._link

    def start(self, listener: Listener) -> None:
        self.listener = listener
        if self._bind or self._host:
            self._link.start(self._bind or self._host, self._host or LOOPBACK, self._port)
        elif self._port:
            # `_listen_for` binds the port later, so check now to report an unusable port early.
            transport.check_port(LOOPBACK, self._port)
        self._started = True
        self._core.start()
        self._driver.start()

    def send(self, executor_id: str, message: FromDriver) -> None:
        self._link.send(executor_id, message)

    def request_elsewhere(self, agent_ids: frozenset[str]) -> None:
        self._core.post(lambda: self._pool.request_elsewhere(agent_ids))

    def request_slots(self, slots: int) -> None:
        self._core.post(lambda: self._pool.request_slots(slots))

    def drop(self, executor_id: str, reason: str) -> None:
        self._link.send(executor_id, Shutdown(reason))
        self._post(functools.partial(self._pool.drop, executor_id))

    def stop(self) -> None:
        if self._stopping:
            return
        self._stopping = True
        if self._started:
            for executor_id in list(self._joined):
                self._link.send(
                    executor_id, Shutdown("the context was stopped", delete_outputs=True)
                )
            # Let executors remove their files. Teardown kills any that remain.
            self._all_exited.wait(_SHUTDOWN_TIMEOUT_S)
            self._driver.stop()
            with contextlib.suppress(MesosPyError):
                self._driver.join()
            self._core.stop()
            self._core.join()
        self._link.stop()

    # --- LinkHandler: called on the link thread --------------------------------------------------

    def joined(self, hello: Hello) -> str:
        if self._stopping:
            return "the context was stopped"
        self._all_exited.clear()
        self._core.post(lambda: self._join(hello))
        return ""

    def on_message(self, executor_id: str, message: FromExecutor) -> None:
        # Queue it, so that it cannot overtake the executor's registration.
        self._core.post(lambda: self.listener.on_message(executor_id, message))

    def on_disconnect(self, executor_id: str, reason: str) -> None:
        self._core.post(lambda: self._handle_disconnect(executor_id, reason))

    # --- Scheduler callbacks ---------------------------------------------------------------------

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        super().registered(driver, framework_id, master_info)
        self._master_host = master_info.address.ip or master_info.address.hostname

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        self.registered(driver, driver.framework_id, master_info)
        super().reregistered(driver, master_info)

    def agent_lost(self, driver: SchedulerDriver, agent_id: str) -> None:
        self.listener.agent_lost(agent_id, "its agent is lost")

    def error(self, driver: SchedulerDriver, message: str) -> None:
        self.listener.refused(message)

    # --- Core thread -----------------------------------------------------------------------------

    def _on_lost(self, lost: LostExecutor) -> None:
        if lost.executor_id in self._joined:
            self._report_lost(lost.executor_id, lost.reason, lost.outputs_lost, lost.blame)

    def _on_leaving(self, name: str) -> None:
        self.listener.executor_leaving(name, "revocation or maintenance is due")

    def _on_suitable(self, agent_ids: frozenset[str] | None) -> None:
        super()._on_suitable(agent_ids)
        self.listener.suitable(agent_ids)

    def _give_up(self, message: str) -> None:
        self.listener.refused("; ".join(filter(None, (self._link.version_error, message))))

    def _on_round(self, now_s: float) -> float | None:
        for executor_id, since_s in list(self._joined.items()):
            if since_s is not None and now_s >= since_s + _STATUS_TIMEOUT_S:
                # No status update arrived; the executor may still be running.
                self._execute(self._pool.drop(executor_id, now_s))
                self._report_lost(executor_id, self._disconnect_reasons[executor_id], False, False)
        self._report_waiting(now_s)
        wakes = [
            since_s + _STATUS_TIMEOUT_S for since_s in self._joined.values() if since_s is not None
        ]
        if self._wait_reason:
            wakes.append(now_s + 1)
        return min(wakes, default=None)

    def _crashed(self, error: BaseException) -> None:
        if isinstance(error, MesosPyError):
            self.listener.refused(error.message)
        else:
            self.listener.refused(f"internal error: {error!r}")

    def _join(self, hello: Hello) -> None:
        if not self._pool.joined(hello.executor_id, time.monotonic()):
            self._link.send(hello.executor_id, Shutdown("the executor is no longer needed"))
            if not self._joined:
                self._all_exited.set()
            return
        self._joined[hello.executor_id] = None
        log.info("executor registered", executor=hello.executor_id, host=hello.host)
        self.listener.executor_joined(hello)

    def _handle_disconnect(self, executor_id: str, reason: str) -> None:
        if executor_id not in self._joined:
            return
        if self._stopping:
            del self._joined[executor_id]
            if not self._joined:
                self._all_exited.set()
            return
        self._joined[executor_id] = time.monotonic()
        self._disconnect_reasons[executor_id] = reason

    def _report_lost(self, executor_id: str, reason: str, outputs_lost: bool, blame: bool) -> None:
        del self._joined[executor_id]
        self._disconnect_reasons.pop(executor_id, None)
        self._link.disconnect(executor_id, reason)
        self.listener.executor_lost(executor_id, reason, outputs_lost=outputs_lost, blame=blame)
        if not self._joined:
            self._all_exited.set()

    # --- Unmet demand ----------------------------------------------------------------------------

    def _report_waiting(self, now_s: float) -> None:
        text = self._pool.waiting(now_s)
        if not self._pool.needs_offers:
            self._explanation = ""
        elif now_s >= self._explain_at_s and self._driver.framework_id:
            self._explain_at_s = now_s + _EXPLAIN_EVERY_S
            threading.Thread(target=self._explain, name="rdd explain", daemon=True).start()
        if self._explanation and text:
            text = f"{text}; {self._explanation}"
        if text != self._wait_reason:
            self._wait_reason = text
            self.listener.waiting(text)

    def _explain(self) -> None:
        """Ask the master why this framework is not getting more resources."""
        framework_id, timeout_s = self._driver.framework_id, _EXPLAIN_EVERY_S / 2
        findings = fetch_findings(
            self._master, framework_id, timeout_s=timeout_s, identity=self._identity
        )
        if findings is None:
            return

        def store() -> None:
            self._explanation = main_reason(findings)

        self._core.post(store)

    # --- Executor tasks --------------------------------------------------------------------------

    def _worker_memory_bytes(self, shape: ExecutorSize) -> int:
        """Return a per-task memory limit such that all tasks and the cache fit in the executor."""
        beside = shape.mem_mb * _MB * (1 - properties.MEMORY_FRACTION.of(self._conf))
        return min(properties.WORKER_MEMORY.of(self._conf), max(int(beside / shape.slots), _MB))

    def _task(self, start: LaunchExecutor) -> TaskInfo:
        offer, shape = start.offer, self._size
        log.info("launching executor", executor=start.executor_id, host=offer.hostname)
        settings = Settings(
            executor_id=start.executor_id,
            driver=self._address_for(offer.hostname),
            # Use the sandbox.
            directory="",
            slots=shape.slots,
            storage_bytes=int(shape.mem_mb * _MB * properties.MEMORY_FRACTION.of(self._conf)),
            host=offer.hostname,
            ip="",
            agent_id=offer.agent_id.value,
            worker_memory_bytes=self._worker_memory_bytes(shape),
            reuse=properties.WORKER_REUSE.of(self._conf),
            # Tasks can import what spark.mesos.uris fetched into the sandbox.
            python_path=(".",),
            pyspark=importer.is_installed(),
        )
        env = {**HASH_SEED_ENV, **self._env, **settings.variables(self._secret)}
        task = command_task(
            f"executor {start.executor_id}",
            start.executor_id,
            offer,
            _MODULE if self._image else [self._python, *_MODULE],
            resources=start.resources,
            env={name: value for name, value in env.items() if name not in self._secret_env},
            uris=self._uris,
            # Override the image's entry point.
            container=docker_container(self._image, parameters=[("entrypoint", self._python)])
            if self._image
            else None,
            kill_grace_s=_KILL_GRACE_S,
            # Revoking an executor is cheap, because the driver recomputes the lost data.
            revocation_cost=0,
        )
        add_secrets(task.command, self._secret_env)
        return task

    def _listen_for(self, hostname: str) -> None:
        """Start listening for executors, given the host name of the first agent.

        Bind to loopback if the agent belongs to `mesos-py local`, and otherwise to all interfaces.
        """
        if is_local_agent(hostname):
            self._host = LOOPBACK
        self._link.start(self._host or "0.0.0.0", LOOPBACK, self._port)

    def _address_for(self, hostname: str) -> str:
        """Return the driver address that an executor on `hostname` should connect to."""
        if not (self._host or self._link.address):
            self._listen_for(hostname)
        if self._host:
            return self._link.address
        port = self._link.address.rpartition(":")[2]
        # If the name does not resolve, use the route to the master.
        towards = address_of(hostname) or self._master_host
        return f"{own_address(towards, properties.DRIVER_HOST.name)}:{port}"
