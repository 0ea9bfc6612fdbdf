"""Implementation of `mesos-py torque up` and `down`."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path
from types import FrameType
from typing import Any, Final

from frameworks.runtime import failover
from frameworks.runtime.private_files import write_with_master
from frameworks.torque import state_file
from frameworks.torque.backend import Backend, BatchError
from frameworks.torque.backend_setup import create_backend, environment_file, environment_text
from frameworks.torque.options import TorqueOptions
from frameworks.torque.wrapper import STATE_FILE, STATUS_FILE, Wrapper
from mesos_py import (
    TASK_UNREACHABLE,
    Conflict,
    MasterUnreachable,
    MesosPyError,
    NotFound,
    is_terminal,
)
from mesos_py.base.atomic_files import DirectoryLock, write_atomically
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.operator import OperatorClient
from mesos_py.telemetry import logs
from mesos_py.version import VERSION

log = logs.get("torque")

# Stores the options of the last `up` for use by `down`.
OPTIONS_FILE: Final = "options.json"
_WRAPPER_EXIT_TIMEOUT_S: Final = 30.0
_NODE_EXIT_TIMEOUT_S: Final = 30.0
_POLL_INTERVAL_S: Final = 0.1


def serve(options: TorqueOptions, ready: Callable[[Path], None]) -> None:
    """Run the wrapper on the main thread until SIGTERM or SIGINT.

    `ready` receives the path of env.sh. Raises Conflict if another wrapper holds the state
    directory, and any error of `Wrapper.run`.
    """
    lock = DirectoryLock(options.state_dir)
    log.info("wrapper starting", version=VERSION)
    try:
        backend = create_backend(options)
        _save_options(options)
        wrapper = Wrapper(options, backend)
        path = environment_file(options.state_dir)
        write_atomically(path, environment_text(backend))
        with _stop_on_signals(wrapper.stop):
            wrapper.run(lambda: ready(path))
        log.info("wrapper exiting; server, nodes and jobs keep running")
    finally:
        lock.release()


def shut_down(state_dir: Path, force: bool) -> None:
    """Stop the wrapper, nodes and server, keeping queued jobs for the next `up`.

    Without `force`, raises Conflict if jobs are running and MasterUnreachable if the master is
    down. Raises MesosPyError if the directory has no batch server.
    """
    options = _load_options(state_dir)
    backend = create_backend(options)
    if backend.alive() and not force:
        running = [job.job_id for job in backend.jobs() if job.state == "running"]
        if running:
            raise Conflict(
                f"jobs are running: {', '.join(running[:10])}; wait for them, or use --force to "
                "requeue the rerunnable ones and fail the others"
            )
    lock = _stop_wrapper(state_dir)
    try:
        saved = state_file.read(state_dir / STATE_FILE)
        if saved.framework_id:
            try:
                _tear_down(options.master, saved.framework_id)
            except MasterUnreachable:
                if not force:
                    raise
                log.warning("master unreachable; nodes will be killed after the failover timeout")
        _remove_nodes(backend)
        backend.stop()
        saved.framework_id = ""
        saved.nodes.clear()
        saved.save()
        (state_dir / STATUS_FILE).unlink(missing_ok=True)
    finally:
        lock.release()


def _tear_down(address: str, framework_id: str) -> None:
    master = OperatorClient(address, election_timeout_s=ELECTION_TIMEOUT_S)
    with master, contextlib.suppress(NotFound):
        failover.teardown(master, framework_id)
        deadline_s = time.monotonic() + _NODE_EXIT_TIMEOUT_S
        while time.monotonic() < deadline_s and not all(
            is_terminal(task.state) or task.state == TASK_UNREACHABLE
            for task in master.tasks(framework_id)
        ):
            time.sleep(_POLL_INTERVAL_S)


def _remove_nodes(backend: Backend) -> None:
    """Try to remove all nodes from the server. The next `up` removes any that remain."""
    deadline_s = time.monotonic() + _NODE_EXIT_TIMEOUT_S
    while backend.alive() and time.monotonic() < deadline_s:
        # Removal fails while jobs are still completing.
        with contextlib.suppress(BatchError):
            nodes = backend.nodes()
            for node in nodes:
                backend.lose(node.name, "the batch system is shutting down")
            if not nodes:
                return
        time.sleep(_POLL_INTERVAL_S)


def _stop_wrapper(state_dir: Path) -> DirectoryLock:
    """Terminate the running wrapper, if any, and acquire the state directory lock."""
    deadline_s = time.monotonic() + _WRAPPER_EXIT_TIMEOUT_S
    asked = False
    while True:
        try:
            return DirectoryLock(state_dir)
        except Conflict as error:
            if time.monotonic() > deadline_s:
                raise
            pid = str(error.fields.get("pid", ""))
            if not asked and pid.isdecimal():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGTERM)
                asked = True
        time.sleep(_POLL_INTERVAL_S)


def _save_options(options: TorqueOptions) -> None:
    write_with_master(
        options.state_dir / OPTIONS_FILE,
        json.dumps({FORMAT_KEY: 1, **asdict(options)}, default=str) + "\n",
        options.master,
    )


def _load_options(state_dir: Path) -> TorqueOptions:
    path = state_dir / OPTIONS_FILE
    try:
        content: dict[str, Any] = json.loads(path.read_text())
        pop_format(path, content)
        content["state_dir"] = state_dir
        socket = content["munge_socket"]
        content["munge_socket"] = None if socket is None else Path(socket)
        return TorqueOptions(**content)
    except FileNotFoundError:
        raise MesosPyError(f"no batch server found in {state_dir}") from None
    except (ValueError, KeyError, TypeError) as error:
        raise MesosPyError(f"{path} is damaged: {error!r}") from error


@contextlib.contextmanager
def _stop_on_signals(stop: Callable[[], None]) -> Iterator[None]:
    before = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}

    def asked(number: int, frame: FrameType | None) -> None:
        stop()

    try:
        for number in before:
            signal.signal(number, asked)
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
