"""Execution of isolator calls in worker threads, in order for each container."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import TypeVar

from agent.core.state.effects import ContainerSpec
from agent.isolation.base import NOTHING, Container, Isolator, Limitation, Preparation, Recovered
from agent.isolation.cgroups.isolator import CgroupIsolator
from agent.isolation.posix import PosixIsolator
from mesos_py.base.backoff import next_delay_s
from mesos_py.errors import Unavailable
from mesos_py.resources import Resources
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

T = TypeVar("T")
log = logs.get("agent.isolation")

THREADS = 4
# Initial and maximum retry delay for a failed `end` or `cleanup`.
RETRY_S = 1.0
MAX_RETRY_S = 60.0


class IsolatorRunner:
    """Calls the agent's isolators, using the same worker thread for all calls of a container.

    Even with no active isolators, `run` is available for other blocking launch work.
    """

    def __init__(self, isolators: Sequence[Isolator]) -> None:
        self._isolators = [each for each in isolators if not isinstance(each, PosixIsolator)]
        # Single-threaded pools keep each container's calls in order.
        self._threads = [
            ThreadPoolExecutor(1, thread_name_prefix="isolation") for _ in range(THREADS)
        ]
        # Pending resource updates, coalesced per container.
        self._newest: dict[str, Resources] = {}
        self._closed = False
        self._without_plugins: IsolatorRunner | None = None

    @property
    def active(self) -> bool:
        return bool(self._isolators)

    def without_plugins(self) -> IsolatorRunner:
        """Return a runner with only the built-in isolators.

        The runner has its own threads, so its calls never queue behind the calls for tasks.
        """
        if self._without_plugins is None:
            self._without_plugins = IsolatorRunner(
                [each for each in self._isolators if each.__module__.startswith("agent.isolation.")]
            )
        return self._without_plugins

    def run(self, container_id: str, work: Callable[[], T]) -> asyncio.Future[T]:
        """Run `work` in the container's thread, after its earlier calls."""
        return asyncio.wrap_future(self._submit(container_id, work))

    def prepare(self, container: Container) -> Preparation:
        """Call `prepare` on each isolator and merge the results. Blocks; propagates exceptions."""
        return _merge([each.prepare(container) for each in self._isolators])

    async def join(self, container_id: str, pid: int) -> Preparation:
        """Return the merged isolator settings for an additional process in the container."""
        if not self.active:
            return NOTHING

        def work() -> Preparation:
            return _merge([each.join(container_id, pid) for each in self._isolators])

        return await self.run(container_id, work)

    def addresses(self, container_id: str) -> tuple[str, ...]:
        """Return the container's own IP addresses. Does not block."""
        return tuple(found for each in self._isolators for found in each.addresses(container_id))

    def isolate(
        self,
        container_id: str,
        pid: int,
        exceeded: Callable[[Limitation], None],
        failed: Callable[[Exception], None],
    ) -> None:
        """Isolate the main process and watch its limits. Both callbacks run in other threads."""

        def work() -> None:
            try:
                for each in self._isolators:
                    each.isolate(container_id, pid)
                for each in self._isolators:
                    each.watch(container_id, exceeded)
            except Exception as error:
                failed(error)

        if self.active:
            self._submit(container_id, work)

    def recover(self, containers: Sequence[Recovered]) -> None:
        """Call `recover` on each isolator, before any other call. Blocks; propagates exceptions."""
        for each in self._isolators:
            each.recover(containers)

    def resume(self, container_id: str, exceeded: Callable[[Limitation], None]) -> None:
        """Start watching the limits of a recovered container."""

        def work() -> None:
            for each in self._isolators:
                try:
                    each.watch(container_id, exceeded)
                except Exception as error:
                    log.warning("failed to watch limits", container=container_id, error=error)

        if self.active:
            self._submit(container_id, work)

    def update(self, container_id: str, resources: Resources) -> None:
        def work() -> None:
            newest = self._newest.pop(container_id)
            for each in self._isolators:
                try:
                    each.update(container_id, newest)
                except Exception as error:
                    log.warning(
                        "update of limits failed",
                        container=container_id,
                        isolator=type(each).__name__,
                        error=error,
                    )

        if self.active:
            waiting = container_id in self._newest
            self._newest[container_id] = resources
            if not waiting:
                self._submit(container_id, work)

    def end(
        self,
        container_id: str,
        on_exited: Callable[[Limitation | None], None],
        retry_s: float = RETRY_S,
    ) -> None:
        """Kill the container's remaining processes, retrying until none is left.

        `on_exited` is then called on the event loop with any limitation that caused the exit.
        """
        loop = asyncio.get_running_loop()

        def work() -> None:
            try:
                found = self._end(container_id)
            except Unavailable as error:
                log.warning("container processes did not exit", container=container_id, error=error)
                later_s = next_delay_s(retry_s, MAX_RETRY_S)
                self._later(loop, retry_s, self.end, container_id, on_exited, later_s)
            else:
                loop.call_soon_threadsafe(on_exited, found)

        self._submit(container_id, work)

    def kill(self, container_id: str) -> None:
        """Kill all processes that the isolators can reach. The exit is reported separately."""

        def work() -> None:
            try:
                self._end(container_id)
            except Unavailable as error:
                log.warning("container processes did not exit", container=container_id, error=error)

        if self.active:
            self._submit(container_id, work)

    def _end(self, container_id: str) -> Limitation | None:
        found: Limitation | None = None
        for each in self._isolators:
            try:
                limitation = each.end(container_id)
            except Unavailable:
                raise
            except Exception as error:
                # An isolator bug must not keep the task from terminating.
                log.exception(
                    "isolator failed to end container",
                    container=container_id,
                    isolator=type(each).__name__,
                    error=error,
                )
            else:
                found = found or limitation
        return found

    def cleanup(self, container_id: str, retry_s: float = RETRY_S) -> None:
        """Call `cleanup` on each isolator, retrying with backoff on failure."""
        if not self.active:
            return
        loop = asyncio.get_running_loop()

        def work() -> None:
            clean = True
            # Tear down in reverse order of setup.
            for each in reversed(self._isolators):
                try:
                    each.cleanup(container_id)
                except Exception as error:
                    clean = False
                    log.warning(
                        "cleanup failed",
                        container=container_id,
                        isolator=type(each).__name__,
                        again_s=retry_s,
                        error=error,
                    )
            if not clean:
                later_s = next_delay_s(retry_s, MAX_RETRY_S)
                self._later(loop, retry_s, self.cleanup, container_id, later_s)

        self._submit(container_id, work)

    async def read_usage(self, container_id: str) -> Mapping[str, float]:
        """Read the container's usage in its worker thread. Return {} if there are no isolators."""
        return await self.run(container_id, lambda: self.usage(container_id)) if self.active else {}

    def read_cgroups(self, container_id: str, use: Callable[[Mapping[str, float]], None]) -> None:
        """Call `use` in the container's thread with its final cgroup statistics, if readable."""

        def work(isolator: CgroupIsolator) -> None:
            use(isolator.final_usage(container_id))

        for each in self._isolators:
            if isinstance(each, CgroupIsolator):
                self._submit(container_id, partial(work, each))

    def usage(self, container_id: str) -> dict[str, float]:
        """Merge the usage that each isolator reports for the container. Blocks."""
        usage: dict[str, float] = {}
        for each in self._isolators:
            try:
                usage.update(each.usage(container_id))
            except Exception as error:
                # Keep the other isolators' statistics.
                log.warning(
                    "failed to read usage",
                    container=container_id,
                    isolator=type(each).__name__,
                    error=error,
                )
        return usage

    async def close(self) -> None:
        """Wait for pending calls, stop the threads and close the isolators."""
        for runner in filter(None, (self, self._without_plugins)):
            runner._closed = True
            for each in runner._threads:
                await asyncio.to_thread(each.shutdown)
        for isolator in reversed(self._isolators):
            await asyncio.to_thread(self._close, isolator)

    def _close(self, isolator: Isolator) -> None:
        try:
            isolator.close()
        except Exception as error:
            log.warning("close failed", isolator=type(isolator).__name__, error=error)

    def _later(
        self,
        loop: asyncio.AbstractEventLoop,
        pause_s: float,
        method: Callable[..., None],
        *arguments: object,
    ) -> None:
        """Schedule `method` on the event loop after a delay, unless closed. Thread-safe."""

        def call() -> None:
            if not self._closed:
                method(*arguments)

        loop.call_soon_threadsafe(loop.call_later, pause_s, call)

    def _submit(self, container_id: str, work: Callable[[], T]) -> Future[T]:
        return self._threads[hash(container_id) % THREADS].submit(work)


def _merge(parts: Sequence[Preparation]) -> Preparation:
    environment: dict[str, str] = {}
    for part in parts:
        environment.update(part.environment)
    return Preparation(
        environment=environment,
        enter=tuple(file for part in parts for file in part.enter),
        namespaces=tuple(file for part in parts for file in part.namespaces),
        rlimits=tuple(limit for part in parts for limit in part.rlimits),
    )


def isolator_container(spec: ContainerSpec, where: str, uid: int, gid: int) -> Container:
    """Build the isolators' view of a container whose sandbox path is `where`."""
    first = next((each for each in spec.holders if isinstance(each, pb.TaskInfo)), None)
    labels = first.labels.labels if first is not None else ()
    return Container(
        container_id=spec.container_id,
        framework_id=spec.framework_id,
        executor_id=spec.executor_id,
        sandbox=where,
        uid=uid,
        gid=gid,
        resources=spec.resources(),
        info=spec.container,
        labels={label.key: label.value for label in labels},
        denied_devices=spec.device_edits.denied,
        is_executor=any(isinstance(each, pb.ExecutorInfo) for each in spec.holders),
    )
