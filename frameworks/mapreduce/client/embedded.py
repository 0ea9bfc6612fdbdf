"""Client that runs jobs on a cluster through a tracker in this process."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

from frameworks.mapreduce.client.base import Client, Target, has_ended
from frameworks.mapreduce.core.views import JobView, TaskView
from frameworks.mapreduce.data import files
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.tracker import Tracker
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import InternalError, MasterUnreachable, MesosPyError, Unavailable
from mesos_py.formats import UnsupportedFormat
from mesos_py.operator import OperatorClient
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs
from mesos_py.v1.operator_pb2 import Call

T = TypeVar("T")

log = logs.get("mapreduce.client")

CONNECT_S: Final = 10.0
# Covers an election and reading the journal.
ACTIVE_S: Final = ELECTION_TIMEOUT_S + 60.0
# How long to wait on close for agents to delete the files of finished jobs.
CLEANUP_WAIT_S: Final = 5.0
_ALL: Final = 1_000_000


class EmbeddedClient(Client):
    """A client that owns an in-process tracker.

    `state` is the URL of the state directory. If `temporary` is true, the directory is removed once
    all its jobs have finished.
    """

    def __init__(self, target: Target, state: str, *, temporary: bool) -> None:
        """Start the tracker. Raises MasterUnreachable, or any error from loading the state."""
        self._temporary = temporary
        master = target.master or ""
        identity = Identity.from_environment(master=master)
        options = TrackerOptions(
            master=master,
            state=state,
            role=target.role,
            # The tracker must know the workers' Unix user, to let that user read the state
            # directory.
            user=identity.defaults.user,
            identity=identity,
            connect_s=CONNECT_S,
        )
        self._tracker = Tracker(options)
        self.state = self._tracker.store.directory.url
        self.resumed_by = f"mesos-py mapreduce resume --state {shlex.quote(self.state)}"
        self._closed = False
        resuming = self._tracker.store.has_jobs()
        try:
            self._tracker.start()
            if not self._tracker.wait_active(ACTIVE_S):
                raise MasterUnreachable(
                    f"the tracker did not register with master {master} within {ACTIVE_S:.0f} s"
                )
        except UnsupportedFormat:
            # A newer release can still resume this job: keep its state and its framework.
            self._tracker.stop(end=False)
            raise
        except BaseException:
            # Keep the state and running tasks of existing jobs for the next resume.
            self._tracker.stop(end=not resuming)
            if not resuming:
                self._remove_state()
            raise

    def staging(self, job_id: str) -> str:
        return self._tracker.staging(job_id)

    def submit(self, spec: JobSpec) -> None:
        self._call(lambda: self._tracker.submit(spec))

    def view(self, job_id: str) -> JobView:
        return self._call(lambda: self._tracker.view(job_id))

    def views(self) -> list[JobView]:
        return self._call(self._tracker.views)

    def tasks(self, job_id: str) -> Sequence[TaskView]:
        return self._call(lambda: self._tracker.tasks(job_id, limit=_ALL))

    def kill(self, job_id: str, why: str) -> None:
        self._call(lambda: self._tracker.kill(job_id, why))

    def _call(self, call: Callable[[], T]) -> T:
        """Call the tracker, turning Unavailable into a permanent error if it has stopped."""
        try:
            return call()
        except Unavailable as error:
            try:
                ended = self._tracker.join(0)
            except MesosPyError as cause:
                raise MesosPyError(f"the tracker has stopped: {cause.message}") from cause
            except Exception as cause:
                raise InternalError(f"the tracker has stopped: {cause!r}") from cause
            if ended:
                raise MesosPyError("the tracker has stopped") from error
            raise

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        finished = self._all_finished()
        self._tracker.stop(end=True, rest_s=CLEANUP_WAIT_S if finished else 0.0)
        if finished:
            self._remove_state()

    def _all_finished(self) -> bool:
        """Return whether all jobs are known to have finished."""
        try:
            return all(has_ended(view) for view in self._tracker.views(0))
        except Exception as error:
            # The tracker has crashed, so its state may be needed to resume.
            log.warning("cannot check for unfinished jobs", error=repr(error))
            return False

    def _remove_state(self) -> None:
        if not self._temporary:
            return
        fs, path = files.resolve(self.state, {}, "state")
        try:
            if files.is_local(fs):
                shutil.rmtree(path, ignore_errors=True)
            elif fs.exists(path):
                fs.rm(path, recursive=True)
        except Exception as error:
            log.warning(
                "failed to remove state directory",
                state=self.state,
                error=files.describe_error(error),
            )


def check_master(master: str) -> None:
    """Check that the master responds before creating any state. Raises MasterUnreachable."""
    with OperatorClient(
        master, timeout_s=CONNECT_S, election_timeout_s=ELECTION_TIMEOUT_S
    ) as operator:
        operator.execute(Call(type=Call.GET_HEALTH))
