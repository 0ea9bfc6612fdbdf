"""The driver's engine: runs the scheduler core on a thread between callers and a backend."""

from __future__ import annotations

import functools
import itertools
import queue
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Final

from frameworks.rdd.compute.lineage import ShuffleDependency
from frameworks.rdd.core.effects import (
    DeliverResult,
    DropExecutor,
    Effect,
    Failure,
    FetchResult,
    JobEnded,
    RequestElsewhere,
    RequestSlots,
    Send,
    UpdateAccumulators,
)
from frameworks.rdd.core.options import SchedulerOptions
from frameworks.rdd.core.runner import Job
from frameworks.rdd.core.scheduler import Core
from frameworks.rdd.core.stages import Plan
from frameworks.rdd.core.views import View
from frameworks.rdd.core.wait_warnings import WaitWarnings
from frameworks.rdd.driver import closures
from frameworks.rdd.driver.backend import CHUNK_BYTES, Backend, split_broadcast
from frameworks.rdd.driver.job_handle import (
    AccumulatorUpdates,
    End,
    Event,
    JobHandle,
    PartitionResult,
)
from frameworks.rdd.protocol.block_files import name_and_size
from frameworks.rdd.protocol.messages import AddFiles, BlockId, FromExecutor, Hello
from frameworks.rdd.ui.server import StatusServer
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.pools.core_thread import CoreThread
from mesos_py.telemetry import logs

if TYPE_CHECKING:
    from frameworks.rdd.ui.progress import ProgressBars

log = logs.get("rdd.engine")

STOPPED: Final = "the context was stopped"
# Cap on sleeps, because deadlines can be years away.
MAX_SLEEP_S: Final = 3600.0


class Engine:
    """A `Runner` that executes jobs on a backend. Call `start` first.

    The engine also starts and stops the backend, the status page and the progress bars.
    """

    def __init__(
        self,
        backend: Backend,
        rules: SchedulerOptions,
        *,
        clock: Callable[[], float] = time.monotonic,
        page: StatusServer | None = None,
        bars: ProgressBars | None = None,
    ) -> None:
        self._backend = backend
        self._clock = clock
        self._page = page
        self._bars = bars
        self._core = Core(rules, _serialize_stage, elastic=backend.elastic)
        self._core_thread = CoreThread(self._settle, self._failed, "rdd engine")
        self._runs: dict[int, queue.SimpleQueue[Event]] = {}
        self._numbers = itertools.count()
        self._broadcasts = itertools.count()
        self._chunks: dict[int, list[BlockId]] = {}
        self._files = itertools.count()
        # Objects that the program no longer references. Finalizers can run while this thread holds
        # a lock, so they may only append here.
        self._garbage: deque[tuple[str, int]] = deque()
        self._watched: set[tuple[str, int]] = set()
        self._stopping = threading.Lock()
        self._started = False
        self._wait_warnings = WaitWarnings()

    def start(self) -> None:
        """Start the engine and the backend, cleaning up if the backend raises.

        A failure to serve the status page is only logged.
        """
        self._started = True
        self._core_thread.start()
        try:
            self._backend.start(EngineListener(self))
        except BaseException:
            self.stop()
            raise
        if self._page is not None:
            self._page.start(self.view)
        if self._bars is not None:
            self._bars.start(lambda: self._call(self._core.active_stages))

    # --- Runner ----------------------------------------------------------------------------------

    @property
    def page_url(self) -> str | None:
        return self._page.url if self._page is not None else None

    def run(self, job: Job) -> JobHandle:
        """Serialize the job's stages on the calling thread and submit it."""
        for split in job.splits:
            if not 0 <= split < job.node.partitions:
                raise InvalidValue("splits", split, f"there are {job.node.partitions} partitions")
        plan = Plan(job.node)
        blob = closures.serialize_stage(plan, function=job.function, what=job.action)
        unmade = self._call(lambda: self._core.missing_shuffles(plan))
        packed = {
            shuffle.shuffle_id: closures.serialize_stage(
                before, shuffle=shuffle, what=before.node.name
            )
            for shuffle, before in unmade
        }
        run = JobHandle(next(self._numbers), job, self._cancel, self._abandon, self._ended)
        number, events = run.number, run.events
        try:
            self._call(lambda: self._submit(number, events, job, plan, blob, packed))
        except BaseException:
            # After Ctrl-C, for example, nothing will read the results.
            run.close()
            raise
        self._watch(plan, *(before for _, before in unmade))
        return run

    def _ended(self) -> None:
        if self._bars is not None:
            self._bars.job_ended()

    def cancel(self, group: str | None, reason: str) -> None:
        """Cancel the jobs of `group`, or all. None of their tasks starts after this returns."""
        self._call(lambda: self._core.cancel_group(group, reason, self._clock()))

    def cancel_tag(self, tag: str, reason: str) -> None:
        """Cancel the jobs with `tag`. None of their tasks starts after this returns."""
        self._call(lambda: self._core.cancel_tag(tag, reason, self._clock()))

    def unpersist(self, rdd_id: int, *, blocking: bool) -> None:
        """Remove an RDD from the cache. With `blocking`, wait until executors are notified."""
        self._do(lambda: self._core.unpersist(rdd_id), blocking)

    def broadcast(self, value: Any) -> int:
        """Serialize and serve `value`; return its broadcast id. Raises NotPicklable."""
        number = next(self._broadcasts)
        blocks: list[BlockId] = []
        for chunk, content in enumerate(split_broadcast(closures.serialize_broadcast(value))):
            blocks.append(("broadcast", number, chunk))
            self._backend.blocks.put(blocks[-1], content)
        self._chunks[number] = blocks
        self._call(lambda: self._core.add_broadcast(number))
        return number

    def destroy(self, broadcast_id: int) -> None:
        self._do(lambda: self._core.destroy_broadcast(broadcast_id), wait=False)
        self._backend.blocks.remove(self._chunks.pop(broadcast_id, ()))

    def release(self, broadcast_id: int) -> None:
        self._garbage.append(("broadcast", broadcast_id))

    def add_file(self, path: str, *, python: bool) -> None:
        """Distribute a file to the tasks of later jobs, replacing any file of the same name."""
        name, size = name_and_size(path)
        number = next(self._files)
        blocks: list[BlockId] = []
        for chunk, start in enumerate(range(0, size, CHUNK_BYTES)):
            blocks.append(("file", number, chunk))
            length = min(CHUNK_BYTES, size - start)
            self._backend.blocks.put_file(blocks[-1], path, start, length)
        message = AddFiles({name: tuple(blocks)}, (name,) if python else ())
        try:
            self._call(lambda: self._core.add_files(message))
        except BaseException:
            self._backend.blocks.remove(blocks)
            raise

    def stop(self) -> None:
        """Cancel all jobs and shut down. Concurrent callers wait for the first to finish."""
        with self._stopping:
            # Stop these first, because they query the engine.
            if self._bars is not None:
                self._bars.stop()
            if self._page is not None:
                self._page.stop()
            if self._started:
                self._core_thread.post(
                    lambda: self._core.refuse(Failure(STOPPED, cancelled=True), self._clock())
                )
                self._core_thread.stop()
                self._core_thread.join()
            self._backend.stop()

    def view(self) -> View:
        """Return a scheduler snapshot. Raises Conflict after `stop`."""
        view: View = self._call(lambda: self._core.view(self._clock()))
        return view

    @property
    def slots(self) -> int:
        slots: int = self._call(lambda: self._core.slots)
        return slots

    # --- Caller threads --------------------------------------------------------------------------

    def _call(self, work: Callable[[], Any]) -> Any:
        try:
            return self._core_thread.call(work)
        except Unavailable:
            raise Conflict(STOPPED) from None

    def _do(self, work: Callable[[], object], wait: bool) -> None:
        """Run `work` on the engine thread, optionally waiting. Does nothing after `stop`."""
        if wait:
            try:
                self._core_thread.call(work)
            except Unavailable:
                pass
        else:
            self._core_thread.post(work)

    def _cancel(self, number: int, reason: str) -> None:
        self._core_thread.post(lambda: self._core.cancel(number, reason, self._clock()))

    def _abandon(self, number: int) -> None:
        self._garbage.append(("job", number))

    def _watch(self, *plans: Plan) -> None:
        """Register finalizers that clean up the plans' persisted RDDs and shuffles."""
        for plan in plans:
            for shuffle_id, shuffle in plan.shuffles.items():
                self._finalize(("shuffle", shuffle_id), shuffle)
            for node in plan.nodes:
                if node.storage:
                    self._finalize(("rdd", node.id), node)

    def _finalize(self, what: tuple[str, int], referent: object) -> None:
        if what not in self._watched:
            self._watched.add(what)
            weakref.finalize(referent, self._garbage.append, what).atexit = False

    # --- Engine thread ---------------------------------------------------------------------------

    def _submit(
        self,
        number: int,
        events: queue.SimpleQueue[Event],
        job: Job,
        plan: Plan,
        blob: bytes,
        packed: dict[int, bytes],
    ) -> None:
        self._runs[number] = events
        self._core.submit(number, job, plan, blob, packed, self._clock())

    def _settle(self) -> float | None:
        """Perform the core's pending effects; return the seconds until the next wake-up, or
        None.
        """
        self._collect_garbage()
        now_s = self._clock()
        effects, wake_s = self._core.settle(now_s)
        for effect in effects:
            self._execute(effect)
        if why := self._wait_warnings.due(now_s):
            log.warning("waiting for executors", why=why)
        wakes = [each for each in (wake_s, self._wait_warnings.wake_s) if each is not None]
        return min(max(0.0, min(wakes) - now_s), MAX_SLEEP_S) if wakes else None

    def _collect_garbage(self) -> None:
        while self._garbage:
            kind, number = self._garbage.popleft()
            self._watched.discard((kind, number))
            if kind == "job":
                self._core.cancel(number, "the caller abandoned the job", self._clock())
            elif kind == "rdd":
                self._core.unpersist(number)
            elif kind == "broadcast":
                self._core.destroy_broadcast(number)
                self._backend.blocks.remove(self._chunks.pop(number, ()))
            else:
                self._core.forget_shuffle(number)

    def _execute(self, effect: Effect) -> None:
        if isinstance(effect, Send):
            self._backend.send(effect.executor_id, effect.message)
        elif isinstance(effect, DeliverResult):
            self._deliver(effect.job, PartitionResult(effect.index, effect.result))
        elif isinstance(effect, UpdateAccumulators):
            self._deliver(effect.job, AccumulatorUpdates(effect.accumulators))
        elif isinstance(effect, JobEnded):
            self._deliver(effect.job, End(effect.failure))
            self._runs.pop(effect.job, None)
        elif isinstance(effect, FetchResult):
            fetched = self._backend.blocks.fetch(effect.address, effect.block)
            fetched.add_done_callback(functools.partial(self._fetched, effect.task_id))
        elif isinstance(effect, RequestSlots):
            self._backend.request_slots(effect.slots)
        elif isinstance(effect, RequestElsewhere):
            self._backend.request_elsewhere(effect.agent_ids)
        elif isinstance(effect, DropExecutor):
            self._backend.drop(effect.executor_id, effect.reason)

    def _deliver(self, number: int, event: Event) -> None:
        events = self._runs.get(number)
        if events is not None:
            events.put(event)

    def _fetched(self, task_id: int, fetched: Future[bytes]) -> None:
        """Forward a completed result fetch to the core. Called on any thread."""
        if fetched.cancelled() or (error := fetched.exception()) is not None:
            reason = "cancelled" if fetched.cancelled() else str(error)
            log.warning("cannot fetch task result", task_id=task_id, error=reason)
            result = None
        else:
            result = fetched.result()
        self._core_thread.post(lambda: self._core.fetched(task_id, result, self._clock()))

    def _failed(self, error: BaseException) -> None:
        """Fail all jobs after the engine thread crashed, so that no caller waits forever."""
        failure = Failure(f"the engine has failed: {type(error).__name__}: {error}")
        for events in self._runs.values():
            events.put(End(failure))
        self._runs.clear()

    # --- Backend events --------------------------------------------------------------------------

    def on_message(self, work: Callable[[float], object]) -> None:
        """Run `work(now_s)` on the engine thread."""
        self._core_thread.post(lambda: work(self._clock()))

    def joined(self, hello: Hello, now_s: float) -> None:
        """Register an executor, or drop it if its Python version differs. Engine thread only."""
        mismatch = closures.python_mismatch(hello.python)
        if not mismatch:
            log.info(
                "executor joined", executor=hello.executor_id, host=hello.host, slots=hello.slots
            )
            self._core.executor_joined(hello, now_s)
            return
        log.error(
            "executor has an incompatible python version",
            executor=hello.executor_id,
            host=hello.host,
            why=mismatch,
        )
        self._backend.drop(hello.executor_id, mismatch)
        if not self._core.slots:
            self._core.refuse(Failure(f"executor on {hello.host}: {mismatch}"), now_s)

    def set_wait_reason(self, text: str, now_s: float) -> None:
        """Record why executors are unavailable. Engine thread only."""
        self._wait_warnings.set_wait_reason(text, now_s)

    @property
    def waiting(self) -> str:
        """The reason that executors are unavailable, or ""."""
        return self._wait_warnings.text

    @property
    def core(self) -> Core:
        """The scheduler core. Use it only on the engine thread."""
        return self._core


class EngineListener:
    """A `Listener` that forwards backend events to the engine thread."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def executor_joined(self, hello: Hello) -> None:
        self._engine.on_message(lambda now_s: self._engine.joined(hello, now_s))

    def on_message(self, executor_id: str, message: FromExecutor) -> None:
        self._engine.on_message(
            lambda now_s: self._engine.core.on_message(executor_id, message, now_s)
        )

    def executor_lost(
        self, executor_id: str, reason: str, *, outputs_lost: bool, blame: bool
    ) -> None:
        def lose(now_s: float) -> None:
            if blame or outputs_lost:
                log.warning("executor lost", executor=executor_id, reason=reason)
            else:
                log.info("executor ended", executor=executor_id, reason=reason)
            self._engine.core.executor_lost(
                executor_id, reason, now_s, outputs_lost=outputs_lost, blame=blame
            )

        self._engine.on_message(lose)

    def executor_leaving(self, executor_id: str, reason: str) -> None:
        log.info("draining executor", executor=executor_id, reason=reason)
        self._engine.on_message(lambda _: self._engine.core.executor_leaving(executor_id))

    def agent_lost(self, agent_id: str, reason: str) -> None:
        log.warning("agent lost", agent=agent_id, reason=reason)
        self._engine.on_message(lambda now_s: self._engine.core.agent_lost(agent_id, now_s))

    def refused(self, text: str) -> None:
        self._engine.on_message(lambda now_s: self._engine.core.refuse(Failure(text), now_s))

    def suitable(self, agent_ids: frozenset[str] | None) -> None:
        self._engine.on_message(lambda _: self._engine.core.set_suitable(agent_ids))

    def waiting(self, text: str) -> None:
        self._engine.on_message(lambda now_s: self._engine.set_wait_reason(text, now_s))


def _serialize_stage(plan: Plan, shuffle: ShuffleDependency | None, function: Any) -> bytes:
    return closures.serialize_stage(plan, shuffle=shuffle, function=function)
