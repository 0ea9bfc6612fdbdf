"""Choose between the incremental solver and OR-Tools, and race them on hard networks."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from multiprocessing import Pipe
from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints, ints
from frameworks.flow.core.network import Network, Solution
from frameworks.flow.solvers.child import SolverProcess, start_module
from frameworks.flow.solvers.warmup import load_kernel
from mesos_py.errors import Unavailable
from mesos_py.telemetry import logs

log = logs.get("flow.solver")

# Most networks are solved sooner, so the race rarely costs a second core.
HEAD_START_S: Final = 0.5
TIMEOUT_S: Final = 60.0
_MAX_PRICE_SETS: Final = 256
# Small networks are solved on the calling thread, because starting a thread takes as long as
# solving them. These limits bound the time spent on the calling thread.
_INLINE_ARCS: Final = 100_000
_INLINE_PHASES: Final = 50


class SolverFailed(Unavailable):
    """No solver produced a flow in time. The round can be repeated."""


class Solver:
    """A `Solve` function. Call it from one thread at a time, then `close`.

    It uses only OR-Tools until `compile` has loaded the kernel.

    Attributes:
        kernel: The state of the incremental solver: "off", "compiling", "ready" or "failed".
        wins: The number of networks that each of "incremental" and "ortools" solved first.
    """

    def __init__(self, timeout_s: float = TIMEOUT_S, head_start_s: float = HEAD_START_S) -> None:
        self.kernel = "off"
        self.wins: Counter[str] = Counter()
        self._timeout_s = timeout_s
        self._head_start_s = min(head_start_s, timeout_s / 2)
        self._prices: dict[object, Ints] = {}
        self._process: SolverProcess | None = SolverProcess()
        self._incremental: Future[Solution | None] | None = None
        self._compiler = threading.Thread(target=self._compile, daemon=True)
        # The compiling process exits when this pipe closes.
        self._lifeline, self._watched = Pipe()
        self._closed = False

    def compile(self, *, block: bool = False) -> None:
        """Start loading the kernel. The first time after an installation, this takes a while."""
        self.kernel = "compiling"
        self._compiler.start()
        if block:
            self._compiler.join()

    def close(self) -> None:
        """End the child processes. A call in progress on another thread fails or completes."""
        self._closed = True
        self._lifeline.close()
        self._kill_process()
        if self._compiler.is_alive():
            self._compiler.join()
        self._watched.close()

    def __call__(self, network: Network, key: object) -> Solution:
        """Return an optimal flow. Raises SolverFailed."""
        if self._kernel_is_idle() and network.size < _INLINE_ARCS:
            prices = self._prices.get(key)
            # Ignore errors here. The threaded solvers below repeat the attempt and report any
            # error.
            with contextlib.suppress(Exception):
                if solution := self._solve_incrementally(network, key, None, _INLINE_PHASES):
                    self.wins["incremental"] += 1
                    return solution
            if prices is not None:
                self._prices[key] = prices
        return self._race(network, key)

    def _kernel_is_idle(self) -> bool:
        return self.kernel == "ready" and (self._incremental is None or self._incremental.done())

    def _race(self, network: Network, key: object) -> Solution:
        deadline_s, stop = time.monotonic() + self._timeout_s, np.zeros(1, bool)
        racing: dict[Future[Solution | None], str] = {}
        errors = []
        try:
            if self._kernel_is_idle():
                self._incremental = _start(lambda: self._solve_incrementally(network, key, stop))
                racing[self._incremental] = "incremental"
                wait(racing, self._head_start_s)
            if not any(each.done() and each.exception() is None for each in racing):
                racing[self._start_from_scratch(network)] = "ortools"
            while racing:
                done, _ = wait(racing, deadline_s - time.monotonic(), FIRST_COMPLETED)
                if not done:
                    errors.append(f"no result within {self._timeout_s:g} s (--solver-timeout)")
                    break
                name = racing.pop(future := done.pop())
                if (error := future.exception()) is not None:
                    errors.append(f"{name}: {error}")
                    log.warning("a solver failed", solver=name, error=repr(error))
                elif (solution := future.result()) is not None:
                    self.wins[name] += 1
                    return solution
        finally:
            stop[0] = True
            if "ortools" in racing.values():
                self._kill_process()
        raise SolverFailed("; ".join(errors))

    def _solve_incrementally(
        self, network: Network, key: object, stop: Bools | None, max_phases: int = sys.maxsize
    ) -> Solution | None:
        from frameworks.flow.solvers import incremental

        solution = incremental.solve(network, self._prices.pop(key, ints()), stop, max_phases)
        if solution is not None and solution.prices is not None and key is not None:
            self._prices[key] = solution.prices
            if len(self._prices) > _MAX_PRICE_SETS:
                del self._prices[next(iter(self._prices))]
        return solution

    def _start_from_scratch(self, network: Network) -> Future[Solution | None]:
        if self._closed:
            raise SolverFailed("the solver is closed")
        process = self._process
        if process is None or not process.alive:
            self._kill_process()
            try:
                process = self._process = SolverProcess()
            except OSError as error:
                raise SolverFailed(f"the solver process cannot be started: {error}") from error
        return _start(lambda: process.solve(network))

    def _kill_process(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.kill()

    def _compile(self) -> None:
        try:
            # Compiling in this process would compete with the scheduler for the GIL.
            start_module("warmup", self._watched.fileno()).wait()
            if not self._closed:
                load_kernel()
                self.kernel = "ready"
                log.info("the incremental solver is ready")
        except Exception as error:
            self.kernel = "failed"
            log.warning("the incremental solver is unavailable; using OR-Tools", error=repr(error))


def _start(function: Callable[[], Solution | None]) -> Future[Solution | None]:
    """Run a function on a daemon thread. Unlike an executor's, it cannot delay the exit."""
    future: Future[Solution | None] = Future()

    def run() -> None:
        try:
            future.set_result(function())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future
