"""The race between the solvers, with a real solver process."""

import contextlib
import os
import signal
import threading

import psutil
import pytest

from frameworks.flow.core.arrays import ints
from frameworks.flow.solvers import incremental, race
from frameworks.flow.solvers.race import Solver, SolverFailed
from tests.kit.flow.networks import RandomCell, networkx_cost

pytestmark = pytest.mark.long
NETWORK = RandomCell(3).network()
COST = networkx_cost(NETWORK)


@pytest.fixture
def solver():
    before = set(psutil.Process().children())
    with contextlib.closing(Solver(head_start_s=30)) as solver:
        yield solver
    assert set(psutil.Process().children()) <= before


@pytest.mark.extended
def test_or_tools_solves_until_the_incremental_solver_is_compiled(solver, monkeypatch):
    compiled, load_kernel = threading.Event(), race.load_kernel
    monkeypatch.setattr(race, "load_kernel", lambda: compiled.wait() and load_kernel())
    solver.compile()
    try:
        assert (solver(NETWORK, 0).cost, solver.kernel) == (COST, "compiling")
    finally:
        compiled.set()
    solver._compiler.join()
    assert (solver(NETWORK, 0).cost, solver.kernel) == (COST, "ready")
    assert solver.wins == {"ortools": 1, "incremental": 1}


def test_or_tools_solves_if_the_incremental_solver_cannot_be_loaded(solver, monkeypatch):
    monkeypatch.setattr(race, "start_module", lambda *_: __import__("no_such_compiler"))
    solver.compile(block=True)
    assert (solver(NETWORK, 0).cost, solver.kernel) == (COST, "failed")


def test_or_tools_takes_over_from_a_crashed_incremental_solver(solver, monkeypatch):
    monkeypatch.setattr(incremental, "solve", lambda *_: 1 // 0)
    solver.kernel = "ready"
    assert (solver(NETWORK, 0).cost, solver.wins) == (COST, {"ortools": 1})


@pytest.mark.parametrize(("phases", "threaded"), [(50, False), (0, True)])
def test_small_network_gets_a_thread_only_after_the_phase_limit(
    solver, monkeypatch, phases, threaded
):
    monkeypatch.setattr(race, "_INLINE_PHASES", phases)
    solver.kernel = "ready"
    assert (solver(NETWORK, 0).cost, solver.wins) == (COST, {"incremental": 1})
    assert (solver._incremental is not None) == threaded


def test_or_tools_overtakes_a_slow_incremental_solver_and_stops_it(solver, monkeypatch):
    monkeypatch.setattr(race, "_INLINE_ARCS", 0)
    release, flags = threading.Event(), []
    monkeypatch.setattr(incremental, "solve", lambda *args: flags.append(args[2]) or release.wait())
    solver.kernel, solver._head_start_s = "ready", 0.01
    try:
        assert [solver(NETWORK, 0).cost for _ in range(2)] == [COST, COST]
    finally:
        release.set()
    # The stuck kernel is not started a second time.
    assert [flag.tolist() for flag in flags] == [[True]]


def test_stuck_or_tools_process_is_killed_when_the_incremental_solver_finishes_first(
    solver, monkeypatch
):
    monkeypatch.setattr(race, "_INLINE_ARCS", 0)
    expected, racing = incremental.solve(NETWORK, ints()), threading.Event()
    start, process = solver._start_from_scratch, solver._process
    monkeypatch.setattr(incremental, "solve", lambda *_: racing.wait() and expected)
    monkeypatch.setattr(solver, "_start_from_scratch", lambda n: (start(n), racing.set())[0])
    os.kill(process.pid, signal.SIGSTOP)
    solver.kernel, solver._head_start_s = "ready", 0.01
    assert solver(NETWORK, 0) is expected
    assert not process.alive


def test_timed_out_or_killed_solver_process_is_replaced(solver):
    os.kill(solver._process.pid, signal.SIGSTOP)
    solver._timeout_s = 0.05
    with pytest.raises(SolverFailed, match=r"no result within 0\.05 s"):
        solver(NETWORK, 0)
    solver._timeout_s = race.TIMEOUT_S
    assert solver(NETWORK, 0).cost == COST
    solver._process.kill()
    assert solver(NETWORK, 0).cost == COST


def test_solver_process_crash_is_reported_and_the_next_solve_succeeds(solver):
    with pytest.raises(SolverFailed, match="ortools: the solver process ended with exit code 1"):
        solver(None, 0)
    assert solver(NETWORK, 0).cost == COST
