"""Hold a job that has no script, for salloc and for srun outside of a job."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import NamedTuple

from frameworks.jobs.client import JobClient, Listing, Record
from frameworks.slurm.commands import packing, submitting
from frameworks.slurm.commands.console import complain
from frameworks.slurm.core import environment, jobs, values
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options
from frameworks.slurm.core.text import one_line
from mesos_py.cli import process
from mesos_py.errors import MesosPyError

_QUIET_WAIT_S, _IMMEDIATE_S, _END_S = 2, 3, 10
_WARNING_POLL_S = 10
_STOPS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Held(NamedTuple):
    """A running job, with the `SLURM_*` variables of its script."""

    client: JobClient
    number: int
    record: Record
    variables: Variables

    def failure(self) -> str:
        """Wait briefly for the job's end, and return its cause unless that was a normal exit."""
        with contextlib.suppress(TimeoutError):
            ended = self.client.wait(self.number, timeout_s=_END_S)
            (job,) = jobs.of_listing(Listing([ended], "", 0))
            if job.record.cause != "exit":
                return f"job {self.number} ended as {job.state}: {job.record.message}"
        return ""


def say(command: str, options: Options, text: str) -> None:
    """Print a message about the job's progress, unless `--quiet` is set."""
    if "quiet" not in options:
        sys.stderr.write(f"{command}: {one_line(text)}\n")


@contextlib.contextmanager
def job(command: str, options: Options, own: Variables) -> Iterator[Held]:
    """Submit a job and wait for its start. The job is cancelled if the block fails."""
    process.resume_gc()
    with submitting.prepared(options | {"no-requeue": ""}, own, command) as draft:
        receipt = draft.submit()
        with _cancelled_on_failure(receipt.number):
            for warning in receipt.warnings:
                complain(command, warning, "warning")
            record = _wait_for_start(command, options, draft.client, receipt.number)
            found = draft.client.submission(receipt.number, records=False)
            task = {"MESOS_PY_SUBMISSION": str(found.number), "MESOS_PY_INSTANCE": "0"}
            task |= {"USER": found.user, "MESOS_ALLOCATION_ROLE": found.role}
            variables = environment.of_job(draft.settings, task, list(record.hosts))
            if draft.allocation.size.gpus:
                threading.Thread(target=_warn, args=(command, found.number), daemon=True).start()
            yield Held(draft.client, found.number, record, variables)


def _warn(command: str, number: int) -> None:
    """Print each new message of a running job, such as the warning that its GPUs are idle."""
    shown = ""
    while True:
        time.sleep(_WARNING_POLL_S)
        with contextlib.suppress(MesosPyError), JobClient() as client:
            if (record := client.submission(number).records[0]).state != "running":
                return
            if record.message not in ("", shown):
                # The terminal may be in raw mode.
                sys.stderr.write(
                    f"{command}: warning: job {number}: {one_line(record.message)}\r\n"
                )
            shown = record.message


@contextlib.contextmanager
def _cancelled_on_failure(number: int) -> Iterator[None]:
    # A separate process cancels the job, so that this also happens after SIGKILL.
    scancel = [os.path.join(packing.COMMANDS, "scancel"), "--quiet", str(number)]
    guard = subprocess.Popen(
        ["/bin/sh", "-c", 'read _ || exec "$@"', "sh", *scancel],
        env={name: value for name, value in os.environ.items() if not name.startswith("SCANCEL_")},
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    )

    def revoke(*_: object) -> None:
        raise SlurmError(f"Job allocation {number} has been revoked")

    for each in _STOPS:
        if signal.getsignal(each) != signal.SIG_IGN:
            signal.signal(each, revoke)
    line = b""
    try:
        yield
        line = b"done\n"
    finally:
        guard.communicate(line)


def _wait_for_start(command: str, options: Options, client: JobClient, number: int) -> Record:
    def wait(timeout_s: float | None) -> Record | None:
        with contextlib.suppress(TimeoutError):
            for found in client.watch([number], records=True, timeout_s=timeout_s):
                seen[:] = [found]
                if found.records[0].state != "pending":
                    return found.records[0]
        return None

    seen, start_s = [client.submission(number)], time.monotonic()
    record = wait(_QUIET_WAIT_S)
    if not record and seen[0].records[0].cause != "starting":
        why = seen[0].message
        say(command, options, f"job {number} queued and waiting for resources ({why})")
        if "immediate" in options:
            end_s = start_s + max(_IMMEDIATE_S, values.number(options, "immediate"))
            if not wait(end_s - time.monotonic()) and seen[0].records[0].cause != "starting":
                raise SlurmError("Unable to allocate resources: Requested nodes are busy")
        if (record := wait(None)) and record.state == "running":
            say(command, options, f"job {number} has been allocated resources")
    record = record or wait(None)
    assert record is not None
    if record.state != "running":
        raise SlurmError(f"Unable to allocate resources for job {number}: {record.message}")
    return record
