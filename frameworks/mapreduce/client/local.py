"""Client that runs jobs without a cluster, using `worker.local` on a background thread."""

from __future__ import annotations

import shutil
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path

# The zygote needs it. Importing it here reports a missing extra before the job starts.
import cloudpickle  # noqa: F401

from frameworks.mapreduce.client import submission
from frameworks.mapreduce.client.base import Client
from frameworks.mapreduce.client.local_status import LocalStatus
from frameworks.mapreduce.core.views import JobView, TaskView
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.worker.local import (
    AttemptEnded,
    LocalEvent,
    LocalOutcome,
    Planned,
    Progressed,
    Started,
    run_local,
)
from mesos_py.errors import AlreadyExists, MesosPyError, NotFound


class _Stop(Exception):
    """Exception raised from the event callback to abort a job."""


class LocalClient(Client):
    """A client that runs each job in `parallel` local processes."""

    def __init__(self, parallel: int) -> None:
        self._parallel = parallel
        self._runs: dict[str, _Run] = {}
        self._directory = Path(tempfile.mkdtemp(prefix="mesos-py-local-"))

    def staging(self, job_id: str) -> str:
        return f"file://{self._directory / job_id}"

    def submit(self, spec: JobSpec) -> None:
        if spec.job_id in self._runs:
            raise AlreadyExists(f"job {spec.job_id} already exists", job_id=spec.job_id)
        run = _Run(spec, self._parallel)
        run.start()
        self._runs[spec.job_id] = run

    def view(self, job_id: str) -> JobView:
        return self._run(job_id).view()

    def views(self) -> list[JobView]:
        return [run.view() for run in self._runs.values()]

    def tasks(self, job_id: str) -> Sequence[TaskView]:
        return self._run(job_id).tasks()

    def kill(self, job_id: str, why: str) -> None:
        self._run(job_id).kill(why)

    def close(self) -> None:
        for run in self._runs.values():
            run.kill("the client was closed")
            run.join()
        shutil.rmtree(self._directory, ignore_errors=True)

    def _run(self, job_id: str) -> _Run:
        if job_id not in self._runs:
            raise NotFound("job", job_id)
        return self._runs[job_id]


class _Run:
    """A local job and the thread that runs it."""

    def __init__(self, spec: JobSpec, parallel: int) -> None:
        self._spec = spec
        self._parallel = parallel
        self._status = LocalStatus(spec)
        self._lock = threading.Lock()
        self._accepted = threading.Event()
        self._submit_error: BaseException | None = None
        self._kill_reason = ""
        self._thread = threading.Thread(target=self._main, name=spec.job_id, daemon=True)

    def start(self) -> None:
        """Start the job and wait until it is planned, re-raising any planning error."""
        self._thread.start()
        self._accepted.wait()
        if self._submit_error is not None:
            self._thread.join()
            raise self._submit_error

    def view(self) -> JobView:
        with self._lock:
            return self._status.view()

    def tasks(self) -> list[TaskView]:
        with self._lock:
            return self._status.tasks()

    def kill(self, why: str) -> None:
        if not self._kill_reason:
            self._kill_reason = why

    def join(self) -> None:
        self._thread.join()

    def _main(self) -> None:
        try:
            self._ended(run_local(self._spec, self._parallel, self._on_event))
        except _Stop:
            self._finish_killed()
        except BaseException as error:
            self._on_error(error)
        finally:
            submission.remove_staging(self._spec)
            self._accepted.set()

    def _on_event(self, event: LocalEvent) -> None:
        now_s = time.time()
        with self._lock:
            match event:
                case Planned():
                    self._status.planned(event.maps, event.reduces)
                case Started():
                    self._status.started(event.attempt, now_s)
                case Progressed():
                    self._status.moved(event.attempt, event.running)
                case AttemptEnded():
                    self._status.ended(event.attempt, event.outcome, now_s)
        self._accepted.set()
        if self._kill_reason:
            raise _Stop

    def _ended(self, outcome: LocalOutcome) -> None:
        cause = None if outcome.failure is None else (outcome.attempt, outcome.failure)
        with self._lock:
            self._status.finished(
                "failed" if cause else "succeeded",
                time.time(),
                counters=outcome.counters,
                cause=cause,
            )

    def _finish_killed(self) -> None:
        with self._lock:
            self._status.finished("killed", time.time(), why=self._kill_reason)

    def _on_error(self, error: BaseException) -> None:
        if not self._accepted.is_set():
            self._submit_error = error
            return
        why = (
            error.message if isinstance(error, MesosPyError) else f"{type(error).__name__}: {error}"
        )
        with self._lock:
            self._status.finished("failed", time.time(), why=why)
