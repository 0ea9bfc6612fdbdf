"""Add the master's reasons to the status of a job that waits for the master."""

from __future__ import annotations

import contextlib
import math
import time
from typing import TYPE_CHECKING, Final

from frameworks.jobs.protocol import Json
from mesos_py.errors import MesosPyError

if TYPE_CHECKING:
    from frameworks.jobs.client.connection import Connection

# An explanation costs the master much more than a status does.
_ASK_AGAIN_S: Final = 5.0
_MAX_REASONS: Final = 3


class Explainer:
    """A cache of the master's findings about one job."""

    def __init__(self, client: Connection) -> None:
        self._client = client
        self._asked_s = -math.inf
        self._reasons: list[str] = []

    def explained(self, job: Json) -> Json:
        """Return a job's status, with the master's reasons after its own `waits`."""
        # The job scheduler of release 0.3.0 does not report this key.
        if not job.get("blocked"):
            return job
        if time.monotonic() - self._asked_s >= _ASK_AGAIN_S:
            self._asked_s, self._reasons = time.monotonic(), self._ask(job)
        added = ({"run": None, "count": 0, "indices": "", "reason": each} for each in self._reasons)
        return job | {"waits": [*job["waits"], *added]}

    def _ask(self, job: Json) -> list[str]:
        findings: list[str] = []
        for framework_id in job["framework_ids"]:
            # The status is useful without findings, and the caller may lack the right to ask.
            with contextlib.suppress(MesosPyError):
                findings += self._client.explain(framework_id)
        # A job's need has the name of the job.
        if own := [each for each in findings if f"need {job['name']!r}" in each]:
            return [_for_job_files(each) for each in own[:_MAX_REASONS]]
        # The master explains only the first few needs of a framework.
        first = next((each for each in findings if "(need '" in each), None)
        return [f"earlier jobs of the same owner wait too; the first: {first}"] if first else []


def _for_job_files(finding: str) -> str:
    """Name the job field for the option of `run` that the master's advice mentions."""
    return (
        f"{finding} (a job file's time limit is `timeout`)"
        if "--time-limit" in finding
        else finding
    )
