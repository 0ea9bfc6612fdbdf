"""Add the usage so far to the status of running GPU work.

The agents have to be asked, so the status of other work goes without. If they cannot be asked, the
use is shown as unknown.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING

from frameworks.jobs.protocol import Json
from mesos_py.errors import MesosPyError
from mesos_py.resources.gpus import count_gpus

if TYPE_CHECKING:
    from frameworks.jobs.client import JobClient, Submission


def add_to_job(client: JobClient, job: Json) -> None:
    """Add the usage to each live task in a job's status."""
    if count_gpus(job["resources"]):
        with contextlib.suppress(MesosPyError):
            tasks = job["tasks"]
            for n, usage in client._measure({n: [each] for n, each in enumerate(tasks)}).items():
                tasks[n] |= usage._asdict()


def add_to_submission(client: JobClient, submission: Submission) -> None:
    """Add the usage to the records of a submission's running indices."""
    records = submission.records
    if count_gpus(submission.resources) and any(each.state == "running" for each in records):
        with contextlib.suppress(MesosPyError):
            used = client.usage(submission.number)
            records[:] = (
                replace(r, **used[r.index]._asdict()) if r.index in used else r for r in records
            )
