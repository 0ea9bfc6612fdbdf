"""Submit the job of sbatch, salloc or srun."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Iterator
from typing import Any

from frameworks.jobs.client import Dependency, JobClient, Receipt
from frameworks.slurm.commands import cluster, packing
from frameworks.slurm.commands.console import complain
from frameworks.slurm.core import batch, environment, job_ids, mail, policies, script, values
from frameworks.slurm.core.dates import parse_begin
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError, invalid
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import host, shells
from mesos_py.errors import InvalidValue, Unavailable


def dependencies(client: JobClient, options: Options) -> list[Dependency]:
    """Look up the jobs of `--dependency`. Raises SlurmError."""
    wanted = [
        (how, job) for how, text in batch.dependencies(options) for job in job_ids.parse(text)
    ]
    if not wanted:
        return []
    known = cluster.with_ids(client, [job for _, job in wanted], records=False).submissions
    after = []
    for outcome, job in wanted:
        if not (found := job_ids.resolve(job, known)):
            raise SlurmError(f"Job dependency problem: there is no job {job.text}")
        if len(found) > 1 and outcome == "failure":
            raise SlurmError(f"afternotok needs one element of {job.text}, which has several nodes")
        for parent, indices in found:
            parts = [None] if len(indices) == parent.count else indices
            after += [Dependency(parent.number, outcome, index) for index in parts]
    return after


class Draft:
    """A job that fits the cluster and is ready to be submitted.

    Attributes:
        numbers: The submissions that `submit` has made.
    """

    def __init__(self, client: JobClient, options: Options, own: Variables, command: str) -> None:
        self.client, self._command = client, command
        batch.check_lengths(options)
        options = options | {"chdir": os.path.abspath(options.get("chdir", "."))}
        start_s = parse_begin("begin", options["begin"], time.time()) if "begin" in options else 0
        if options.get("reservation"):
            options, start_s = policies.in_reservation(options, client.reservations(), start_s)
        if not values.time_limit(options.get("time", "0")) or "time-min" in options:
            options = policies.with_time(options, client.time_limits(options.get("account")))
        self._options, self.allocation = options, cluster.allocation(client, options)
        self.settings = batch.settings(options, self.allocation) | packing.context(options)
        self.details = batch.details(options, self.allocation)
        self._job = batch.job_fields(options, self.allocation)
        self._job["command"] = [*shells.ENTRY, *host.python_command("launcher")]
        export = options.get("export", "ALL")
        if command != "sbatch":
            self._job["interactive"], export = True, "PATH"
            self.settings["holder"] = self.details["holder"] = command
        self.files = {environment.ENVIRONMENT_FILE: packing.environment_file(export, own)}
        if self.allocation.nodes > 1:
            from frameworks.slurm.commands.gang_key import new_key

            self.files[environment.KEY_FILE] = new_key()
        self._controls: dict[str, Any] = {
            "after": dependencies(client, options),
            "hold": "hold" in options,
            "start_at": start_s,
            "nice": values.number(options, "nice", 100),
            "name_limit": int(batch.is_singleton(options)),
        }
        self._notify, self._warnings = mail.notify_field(options, self.allocation.nodes)
        self._warnings += values.memory_doubts(options)
        self.numbers: list[int] = []

    def test(self) -> int:
        """Check the job for `--test-only`, and return the exit code."""
        self._submit({}, {}, dry_run=True)
        for warning in self._warnings:
            complain(self._command, warning, "warning")
        nodes, _, size, _ = self.allocation
        text = f"Job would be accepted, using {nodes * size.cpus:g} processors on {nodes} node(s)"
        sys.stderr.write(f"{self._command}: {text}\n")
        return 0

    def submit(self) -> Receipt:
        """Queue the job."""
        if "array" not in self._options or self.allocation.nodes == 1:
            return self._submit({}, {})
        # A submission is an array or a gang, so each element becomes a submission that names the
        # first one.
        (ids, limit), receipts = batch.array(self._options), []
        try:
            for task in ids:
                first = self.numbers[0] if self.numbers else 0
                settings = {"array-job": str(first), "array-task": str(task)}
                details = {"array-job": str(first), "array": str(task) + f"%{limit}" * bool(limit)}
                is_limited = first and limit and not batch.is_singleton(self._options)
                turn = {"name_limit": limit, "name_limit_from": first} if is_limited else {}
                receipts.append(self._submit(settings, details, **turn))
        except Exception:
            for number in reversed(self.numbers):
                # An outage must not hide the first error, which says that jobs may be queued.
                with contextlib.suppress(Unavailable):
                    self.client.cancel(number)
            raise
        return receipts[0]

    def _submit(self, settings: Variables, details: Variables, **controls: Any) -> Receipt:
        packed = environment.pack(self.settings | settings)
        script.check_total(
            {
                "script": len(self.files.get(environment.SCRIPT_FILE, b"")),
                "compressed environment": len(self.files[environment.ENVIRONMENT_FILE]),
                "arguments and options": len(packed),
            }
        )
        try:
            receipt = self.client.submit(
                self._job,
                secret_files=self.files | {environment.SETTINGS_FILE: packed},
                details=self.details | details,
                credential=True,
                notify=self._notify,
                **self._controls | controls,
            )
        except InvalidValue as error:
            if not self._notify or error.field.partition(".")[0] != "notify":
                raise
            self._drop_mail_option(error)
            return self._submit(settings, details, **controls)
        except Unavailable as error:
            if controls.get("dry_run"):
                raise
            # The client has already repeated the request, and only the replies may have been lost.
            raise SlurmError(
                f"Unable to confirm the submission ({error}); the job may be queued, so check "
                "with `squeue --me` and `sacct` before you submit it again"
            ) from None
        self.numbers.append(receipt.number)
        # The user did not choose the grace period. Extra output can confuse Snakemake, which reads
        # stderr together with the job number.
        return receipt._replace(warnings=receipt.warnings_except("kill_grace") + self._warnings)

    def _drop_mail_option(self, error: InvalidValue) -> None:
        """Turn a refused mail option into a warning, so that scripts from other sites still run."""
        if error.field == "notify.to":
            self._warnings.append(f"--mail-user is ignored: {error.value!r}: {error.reason}")
            del self._notify["to"]
        else:
            reason = error.reason if error.value is True else error.message
            self._warnings.append(f"--mail-type has no effect: {reason}")
            self._notify = {}


@contextlib.contextmanager
def prepared(options: Options, own: Variables, command: str) -> Iterator[Draft]:
    """Connect to the master, and check the options of a command against the cluster."""
    cluster.check_clusters(options)
    with cluster.session(lambda client: Draft(client, options, own, command)) as (_, draft):
        try:
            yield draft
        except InvalidValue as error:
            if error.field == "timeout":
                raise invalid("time", options.get("time", ""), error.reason) from None
            raise
