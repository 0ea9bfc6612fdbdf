"""Add the master's explanation to the status of a job that is waiting for resources."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from frameworks.jobs.protocol import Json
from mesos_py.errors import MesosPyError
from mesos_py.model.findings import Decision

if TYPE_CHECKING:
    from frameworks.jobs.client.connection import Connection

# How long to cache an explanation, which costs the master much more than a status request.
_ASK_AGAIN_S: Final = 5.0
_MAX_REASONS: Final = 3


class Explainer:
    """Fetches and caches the master's explanation of why one job is waiting."""

    def __init__(self, client: Connection) -> None:
        self._client = client
        self._asked_s = -math.inf
        self._reasons: list[str] = []

    def explained(self, job: Json) -> Json:
        """Return a job's status, with the master's reasons appended to its `waits` list."""
        if not job["blocked"]:
            return job
        if time.monotonic() - self._asked_s >= _ASK_AGAIN_S:
            self._asked_s, self._reasons = time.monotonic(), self._ask(job)
        added = ({"run": None, "count": 0, "indices": "", "reason": each} for each in self._reasons)
        return job | {"waits": [*job["waits"], *added]}

    def _ask(self, job: Json) -> list[str]:
        findings = findings_of(self._client, job["framework_ids"])
        if own := about_job(findings, job["name"]):
            return own if job["submission"] else list(map(_for_job_files, own))
        # The master explains only a framework's first few waiting jobs, so fall back to the first
        # job that it explains.
        decisions = [each for each in findings if isinstance(each, Decision) and each.need]
        return [f"earlier jobs of the same owner wait too; the first: {e}" for e in decisions[:1]]


def findings_of(client: Connection, framework_ids: Iterable[str]) -> list[str]:
    """Return the master's explanations for some frameworks."""
    findings: list[str] = []
    for framework_id in framework_ids:
        # Ignore errors. The user may lack permission for explanations, and the status is useful
        # without them.
        with contextlib.suppress(MesosPyError):
            findings += client.explain(framework_id)
    return findings


def about_job(findings: Sequence[str], name: str) -> list[str]:
    """Return the findings that say why one job waits."""
    # A job's need has the job's name.
    decisions = [each for each in findings if isinstance(each, Decision) and each.need == name]
    misfits = [each for each in findings if each.startswith(f"{name!r} needs ")]
    return [*decisions[:_MAX_REASONS]] or misfits[:1]


def _for_job_files(finding: str) -> str:
    """If the master's advice mentions `--time-limit`, add the equivalent field of a job file."""
    return (
        f"{finding} (a job file's time limit is `timeout`)"
        if "--time-limit" in finding
        else finding
    )
