"""The scheduler that runs function calls on workers of one resource size."""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import itertools
import json
import math
import secrets
import shlex
import ssl
import threading
import time
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from mesos_py import (
    TASK_FAILED,
    TASK_KILLING,
    TASK_RUNNING,
    FrameworkInfo,
    MasterInfo,
    MesosPyError,
    SchedulerDriver,
    TaskInfo,
    TaskStatus,
    command_task,
)
from mesos_py.constraints import can_run
from mesos_py.errors import FrameworkRemoved
from mesos_py.futures import errors, payloads, pickling, wire, worker_code
from mesos_py.futures.core.block_cache import BlockCache
from mesos_py.futures.core.dispatcher import Call, Dispatcher, Loss
from mesos_py.futures.core.pool import CallPool, failover_timeout_s, loss_of
from mesos_py.futures.future import CallFuture, load_exception
from mesos_py.futures.links import IoThread, Link, Reply
from mesos_py.futures.payloads import Payload
from mesos_py.futures.runner import client_context
from mesos_py.futures.script_modules import ScriptModules
from mesos_py.futures.settings import CallOptions, Settings
from mesos_py.futures.versions import VersionCheck
from mesos_py.futures.wire import Frame, Kind
from mesos_py.model.gpu_models import model_labels
from mesos_py.operator import OperatorClient
from mesos_py.pools.core.executor_pool import ExecutorSize, LaunchExecutor, LostExecutor
from mesos_py.pools.exit_status import KILLED, describe_exit, memory_hint
from mesos_py.pools.job_certificate import JobCertificate
from mesos_py.pools.pool_scheduler import PoolScheduler
from mesos_py.pools.task_secrets import is_secure
from mesos_py.scheduler.outcomes import describe_status, has_ended
from mesos_py.streams.relay import Detour, Relay
from mesos_py.telemetry import logs
from mesos_py.v1.transfer_pb2 import RelayRequest
from mesos_py.wait_reasons import fetch_findings, main_reason

log = logs.get("futures")

_TICK_S: Final = 0.25
# The shorter idle timeout that applies while workers of another size wait for resources.
_CROWDED_IDLE_S: Final = 0.5
# How long a shutdown lets idle workers run their exit handlers.
_EXIT_S: Final = 3.0
# Log a warning if a preemption kills a call that has run for this long.
_WARN_LOST_S: Final = 60.0
# Larger calls are not batched, because they are slow to resend if a worker hands them back
# unstarted.
_MAX_BATCHED_BYTES: Final = 64 * 1024


class _Pending(NamedTuple):
    future: CallFuture
    payload: Payload
    time_limit_s: float


@dataclass(slots=True)
class _Worker:
    name: str
    host: str
    # The loopback address, if the worker listens only on loopback.
    loopback: str | None
    port: int
    link: Link
    cache: BlockCache
    bundles: dict[str, list[bytes]] = field(default_factory=dict)
    memory_report: str = ""
    ready: bool = False

    def __str__(self) -> str:
        return f"{self.name} on {self.host}"


class CallScheduler(PoolScheduler[CallPool]):
    """A scheduler that connects a `Dispatcher` to a pool of workers.

    Public methods are thread-safe.

    `crowded` returns whether workers of another size are waiting for resources. `ended` is called
    once the scheduler has stopped.

    Attributes:
        blocked: Whether this scheduler's workers are waiting for resources.
        closing: Set this to stop once all calls have ended.
        expired: Whether the master removed the framework while the client was out of contact.
        stopped: Set once all futures have ended and the framework is gone.
    """

    def __init__(
        self,
        settings: Settings,
        size: ExecutorSize,
        modules: ScriptModules,
        versions: VersionCheck,
        crowded: Callable[[], bool],
        ended: Callable[[], None],
        *,
        connect_timeout_s: float | None,
    ) -> None:
        self._relay = Relay(OperatorClient(settings.master, identity=settings.identity))
        framework = self._framework = FrameworkInfo(
            name=settings.name,
            user=settings.user,
            roles=[settings.role],
            failover_timeout=failover_timeout_s(0),
            checkpoint=True,
        )
        framework.capabilities.add(type=FrameworkInfo.Capability.TASK_KILLING_STATE)
        if "gpus" in dict(size.devices):
            framework.capabilities.add(type=FrameworkInfo.Capability.GPU_RESOURCES)
        super().__init__(
            CallPool(
                size,
                settings.agent_timeout_s,
                secrets.randbits(16),
                preemptible=settings.preemptible,
            ),
            framework,
            settings.master,
            settings.identity,
            connect_timeout_s=connect_timeout_s,
            thread_name="futures scheduler",
        )
        constraints = can_run(settings.container, size.gpu_request.model, mixed=True)
        self._driver.set_filters(constraints=constraints)
        self.blocked = self.closing = self.expired = self.stopped = False
        self._settings, self._modules, self._versions = settings, modules, versions
        self._crowded, self._ended = crowded, ended
        self._dispatcher = Dispatcher()
        self._workers: dict[str, _Worker] = {}
        self._exiting: set[str] = set()
        self._stop_at_s = math.inf
        self._failover_due_s = 0.0
        self._ids = itertools.count(1)
        # Serializes `submit` and `_stop`, so that no future is added after `_stop` has failed the
        # pending futures.
        self._lock = threading.RLock()
        self._pending: dict[int, _Pending] = {}
        self._failure: tuple[str, BaseException | None] | None = None
        # The latest error of the initializer, unless a worker has started since.
        self._initializer_error: tuple[str, BaseException] | None = None
        self._answered = threading.Event()
        self._master_ip: str | None = None
        self._last_failed = self._pem = ""
        self._tls: ssl.SSLContext | None = None
        if is_secure(settings.identity):
            certificate = JobCertificate.create(wire.TLS_NAME)
            self._pem = certificate.key + certificate.cert
            self._tls = ssl.create_default_context(cadata=certificate.ca)
        self._io = IoThread()
        self._core.start()
        self._driver.start()

    def wait_until_subscribed(self) -> None:
        """Wait until the framework has subscribed. Raises MasterUnreachable or Refused."""
        self._answered.wait()
        if self._master_ip is None:
            self._driver.join()

    def submit(self, function: Hashable, payload: Payload, options: CallOptions) -> CallFuture:
        """Queue a pickled call. Raises BrokenClusterExecutor."""
        size = payloads.size_of(payload)
        is_large = size > _MAX_BATCHED_BYTES
        if size < 4096:
            # Send a small call as one frame. Larger calls stay in chunks, so that the calls of a
            # map can share the pickled function.
            payload = [b"".join(payloads.chunks_of(payload))]
        limit_s = options.time_limit if options.time_limit < math.inf else 0
        with self._lock:
            if self._failure is not None:
                raise _broken(*self._failure)
            call = Call(next(self._ids), function, options.rerun, alone=is_large)
            future = CallFuture(functools.partial(self._cancelled, call.id))
            try:
                self._pending[call.id] = _Pending(future, payload, limit_s)
                self._core.post(functools.partial(self._dispatcher.submit, call))
            except BaseException:
                # Ctrl-C may have interrupted the queuing. Cancel the future, or a shutdown would
                # wait for it forever.
                future.cancel()
                raise
        return future

    def close(self, *, cancel: bool) -> None:
        """Stop once all calls have ended, and optionally cancel those that have not started."""
        self.closing = True
        if cancel:
            for pending in reversed(self._pending.copy().values()):
                pending.future.abandon()
        self._core.post(lambda: None)

    def terminate(self) -> None:
        self._core.post(lambda: self._stop("the executor was terminated"))

    def join(self) -> None:
        self._core.join()

    def _cancelled(self, call_id: int) -> None:
        def forget() -> None:
            if (pending := self._pending.pop(call_id, None)) is None:
                return
            if worker := self._workers.get(self._dispatcher.cancel(call_id) or ""):
                worker.link.send([Frame(Kind.CANCEL, call_id)])
            pending.future.fail(errors.CallCancelled("the call was cancelled while it was running"))

        self._core.post(forget)

    # --- Scheduler callbacks ---------------------------------------------------------------------

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        super().registered(driver, framework_id, master_info)
        self._master_ip = master_info.address.ip
        self._core.post(self._pool.subscribed)
        self._answered.set()

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        self._core.post(self._pool.subscribed)
        super().reregistered(driver, master_info)

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        self._core.post(lambda: self._on_status(status))
        super().status_update(driver, status)

    def error(self, driver: SchedulerDriver, message: str) -> None:
        self._core.post(lambda: self._on_error(message, driver.fatal_error))
        self._answered.set()

    # --- Core thread: workers --------------------------------------------------------------------

    def _task(self, start: LaunchExecutor) -> TaskInfo:
        name, host, settings = start.executor_id, start.offer.hostname, self._settings
        link = Link(
            self._io.loop,
            lambda replies: self._core.post(lambda: self._on_replies(name, replies)),
            lambda: self._core.post(lambda: self._dispatcher.disconnected(name, time.monotonic())),
        )
        (port,) = start.resources.plain.pick("ports", 1)
        loopback = next(filter(_is_loopback, (host, self._master_ip)), None)
        cache = BlockCache(self._pool.shape.mem_mb * 2**20)
        worker = self._workers[name] = _Worker(name, host, loopback, port, link, cache)
        link.send(wire.frames_of(Kind.CODE, 0, 0, worker_code.runner_code()))
        initializer = pickling.dump(client_context()) + settings.initializer
        self._send(worker, list(wire.frames_of(Kind.INITIALIZE, 0, 0, initializer)))
        own = {"host": host, "ip": loopback, "port": port, "pem": self._pem}
        own |= {"client_token": link.client_token, "worker_token": link.worker_token}
        own["max_calls"] = settings.max_tasks_per_child
        task = command_task(
            name,
            name,
            start.offer,
            settings.argv,
            resources=start.resources,
            env=settings.environment(self._pool.shape),
            secret_env={
                wire.SETTINGS_VARIABLE: json.dumps(own),
                # The code is not confidential, but would clutter every view of the task.
                worker_code.CODE_VARIABLE: worker_code.supervisor_code(),
            },
            labels=model_labels(self._pool.shape.gpu_request.model),
            uris=settings.uris,
            container=settings.container,
            # Override the image's default user, which could not write to the sandbox.
            user=None if settings.container is None else settings.user,
            revocation_cost=0 if settings.preemptible else None,
        )
        task.venv = settings.venv
        return task

    def _on_status(self, status: TaskStatus) -> None:
        if (worker := self._workers.get(status.task_id.value)) is None:
            return
        if has_ended(status):
            if status.state == TASK_FAILED:
                self._last_failed = worker.name
            loss = loss_of(status)
            verb = "was preempted" if loss == Loss.PREEMPTED else "ended"
            self._lose(worker, loss, f"{worker} {verb} ({describe_status(status)})")
        elif status.state == TASK_KILLING:
            self._dispatcher.drain(worker.name)
        elif status.state == TASK_RUNNING:
            if status.reason == TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY:
                worker.memory_report = status.message
            networks = status.container_status.network_infos
            ips = [each.ip_address for network in networks for each in network.ip_addresses]
            hosts = [worker.loopback] if worker.loopback else [*ips, worker.host]
            request = RelayRequest(
                framework_id=self._driver.framework_id, task_id=worker.name, port=worker.port
            )
            worker.link.open(hosts, worker.port, self._tls, Detour(self._relay, request))

    def _on_lost(self, lost: LostExecutor) -> None:
        self._exiting.discard(lost.executor_id)

    def _on_leaving(self, name: str) -> None:
        self._dispatcher.drain(name)
        if name in self._workers and not self._workers[name].ready:
            self._execute(self._pool.drop(name, time.monotonic()))

    def _lose(self, worker: _Worker, loss: Loss, reason: str) -> None:
        self._workers.pop(worker.name).link.close()
        lost_s = self._dispatcher.running_s(time.monotonic()).get(worker.name, 0)
        is_routine = not worker.ready or (loss == Loss.PREEMPTED and lost_s < _WARN_LOST_S)
        report = log.info if is_routine else log.warning
        report("worker ended", reason=reason, lost_work_s=round(lost_s))
        for call in self._dispatcher.lost(worker.name, loss):
            why = f"has lost {call.losses} workers" if call.rerun else "has rerun=False"
            lost = errors.WorkerLost(f"{reason}, and the call {why}")
            self._fail(call, errors.CallCrashed(reason) if loss == Loss.CRASHED else lost)

    def _retire_workers(self, now_s: float) -> None:
        for name in self._dispatcher.unexplained(now_s):
            worker = self._workers[name]
            self._lose(worker, Loss.UNREACHABLE, f"the connection to {worker} was lost")
            self._execute(self._pool.drop(name, now_s))
        idle_s = 0.0 if self.closing and not self._pending else self._settings.idle_timeout_s
        if self._crowded():
            idle_s = min(idle_s, _CROWDED_IDLE_S)
        for name in self._dispatcher.retire(idle_s, now_s):
            # Closing the connection makes the worker exit. Unlike a kill, this works while the
            # master is unreachable.
            self._workers.pop(name).link.close()
            self._pool.drop(name, now_s)
            self._exiting.add(name)

    # --- Core thread: calls ----------------------------------------------------------------------

    def _settle(self) -> float | None:
        if self._stopping:
            return None
        now_s = time.monotonic()
        if differing := self._versions.take_imported():
            log.warning("workers have other library versions", libraries="; ".join(differing))
        for name, call_ids in self._dispatcher.assign(self._claim, now_s).items():
            frames: list[Frame] = []
            for call_id in call_ids:
                _, payload, limit_s = self._pending[call_id]
                frames += payloads.frames_of(call_id, limit_s, payload, self._workers[name].cache)
            self._send(self._workers[name], frames)
        self._retire_workers(now_s)
        self._pool.request_slots(min(self._dispatcher.demand, self._settings.max_workers))
        self._pool.observe(self._dispatcher.starved, now_s)
        return super()._settle()

    def _on_round(self, now_s: float) -> float | None:
        if self._stopping:
            return None
        self.blocked = self._pool.blocked
        self._pool.note_presence(time.time())
        self._update_failover_timeout(now_s)
        if self._pool.take_warning(now_s):
            details = f"mesos-py explain {self._driver.framework_id}"
            log.warning("no worker is running", reason=self._wait_reason(now_s), details=details)
        if self._pool.timed_out(now_s):
            waited = f"agent_timeout={self._settings.agent_timeout_s:g} s"
            for call in self._dispatcher.take_waiting():
                error = errors.NoWorker(f"{self._pool.obstacle()} ({waited})")
                error.__cause__ = self._initializer_error[1] if self._initializer_error else None
                self._fail(call, error)
        if self.closing and not self._pending:
            self._retire_workers(now_s)
            self._stop_at_s = min(self._stop_at_s, now_s + _EXIT_S)
            if not self._exiting or now_s >= self._stop_at_s:
                self._stop("the executor was shut down")
        return now_s + _TICK_S

    def _update_failover_timeout(self, now_s: float) -> None:
        if now_s < self._failover_due_s:
            return
        self._failover_due_s = now_s + _TICK_S
        timeout_s = failover_timeout_s(max(self._dispatcher.running_s(now_s).values(), default=0))
        if timeout_s != self._framework.failover_timeout:
            self._framework.failover_timeout = timeout_s
            self._driver.update_framework(self._framework)

    def _wait_reason(self, now_s: float) -> str:
        problems = (worker.link.problem for worker in self._workers.values())
        if reason := self._pool.obstacle() or next(filter(None, problems), ""):
            return reason
        framework_id = self._driver.framework_id
        findings = fetch_findings(self._master, framework_id, timeout_s=2, identity=self._identity)
        return "; ".join(filter(None, (self._pool.waiting(now_s), main_reason(findings or ()))))

    def _claim(self, call_id: int) -> bool:
        return call_id in self._pending and self._pending[call_id].future.claim()

    def _fail(self, call: Call, error: BaseException) -> None:
        if pending := self._pending.pop(call.id, None):
            pending.future.fail(error)

    def _send(self, worker: _Worker, frames: list[Frame]) -> None:
        sent, worker.bundles = worker.bundles, self._modules.bundles
        if sent is not worker.bundles:
            for name, bundle in worker.bundles.items():
                if sent.get(name) != bundle:
                    worker.link.send(wire.frames_of(Kind.MODULES, 0, 0, bundle))
        worker.link.send(frames)

    def _on_replies(self, name: str, replies: list[Reply]) -> None:
        now_s = time.monotonic()
        for frame, chunks in replies:
            if (worker := self._workers.get(name)) is None:
                return
            if not frame.call_id:
                self._on_initialized(worker, frame, chunks, now_s)
            elif frame.kind == Kind.RETURNED:
                self._take_back(name, frame.call_id, now_s)
            elif (
                self._dispatcher.finished(name, frame.call_id, frame.seconds, now_s)
                and frame.call_id in self._pending
            ):
                future = self._pending[frame.call_id].future
                if frame.kind == Kind.RESULT:
                    future.load_result(chunks, worker.host)
                else:
                    future.fail(self._error(worker, frame, chunks))
                del self._pending[frame.call_id]

    def _take_back(self, name: str, call_id: int, now_s: float) -> None:
        if self._dispatcher.returned(name, call_id, now_s) and call_id in self._pending:
            self._pending[call_id].future.release()

    def _on_initialized(
        self, worker: _Worker, frame: Frame, chunks: list[bytes], now_s: float
    ) -> None:
        if frame.kind != Kind.RESULT:
            error = self._error(worker, frame, chunks)
            self._initializer_error = f"the initializer failed in {worker}: {error!r}", error
            log.warning("the initializer failed", worker=str(worker), error=repr(error))
            # A worker that was restarting its runner has calls, none of which has started.
            for call_id in self._dispatcher.calls_of(worker.name):
                self._take_back(worker.name, call_id, now_s)
            self._dispatcher.drain(worker.name)
            # The worker now exits with an error, and the pool replaces it.
            worker.link.close()
        elif self._pool.joined(worker.name, now_s):
            worker.ready, self._initializer_error = True, None
            self._versions.add(worker.host, pickling.load(chunks))
            self._dispatcher.joined(worker.name, now_s)

    def _error(self, worker: _Worker, frame: Frame, chunks: list[bytes]) -> BaseException:
        if frame.kind == Kind.RAISED:
            return load_exception(chunks, str(worker))
        subject = f"the {'call' if frame.call_id else 'initializer'} in {worker}"
        if frame.kind == Kind.TIMED_OUT:
            return errors.TimeLimitExceeded(f"{subject} hit its time limit of {frame.seconds:g} s")
        code, report, worker.memory_report = int(frame.data), worker.memory_report, ""
        ended = f"{subject} {describe_exit(code)}"
        if code != KILLED:
            return errors.CallCrashed(ended)
        advice = f"raise mem, now {self._pool.shape.mem_mb} MB"
        if report:
            return errors.CallCrashed(f"{subject} ran out of memory; {advice} ({report})")
        # On a busy host, the agent's report of the kill can arrive after the worker's.
        return errors.CallCrashed(f"{ended}{memory_hint(code)} If so, {advice}")

    # --- Core thread: stopping -------------------------------------------------------------------

    def _on_error(self, message: str, error: BaseException | None) -> None:
        # The master removes a framework both after a failover timeout and after a teardown.
        # A teardown is final, so set `expired` only if the failover timeout may have passed.
        if isinstance(error, FrameworkRemoved) and self._pool.may_have_expired(time.time()):
            self.expired = True
            message += " while the client was suspended or cut off; submit the call again"
        self._stop(message)

    def _give_up(self, message: str) -> None:
        if self._initializer_error is not None:
            self._stop(*self._initializer_error)
            return
        if self._settings.python and not self._settings.venv:
            message += f"; workers run with python={shlex.join(self._settings.python)!r}"
        self._stop(message + self._stderr_tail(self._last_failed))

    def _crashed(self, error: BaseException) -> None:
        self._stop(f"the executor's thread failed: {error!r}", error)

    def _stop(self, reason: str, cause: BaseException | None = None) -> None:
        """Fail the remaining calls, end the workers and remove the framework."""
        with self._lock:
            if self._failure is not None:
                return
            self._failure = reason, cause
        self._stopping, self.blocked = True, False
        self._workers.clear()
        self._driver.stop()
        self._io.stop()
        self._relay.master.close()
        for call_id in list(self._pending):
            # Failing a future runs the user's done callbacks, which may raise anything, even
            # SystemExit.
            with contextlib.suppress(BaseException):
                self._pending.pop(call_id).future.fail(_broken(reason, cause))
        self._core.stop()
        with contextlib.suppress(MesosPyError):
            self._driver.join()
        self.stopped = True
        self._answered.set()
        self._ended()


def _broken(reason: str, cause: BaseException | None) -> errors.BrokenClusterExecutor:
    error = errors.BrokenClusterExecutor(reason)
    error.__cause__ = cause
    return error


def _is_loopback(host: str | None) -> bool:
    try:
        return ipaddress.ip_address(host or "").is_loopback
    except ValueError:
        return False
