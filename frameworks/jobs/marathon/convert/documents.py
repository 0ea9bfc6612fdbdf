"""Convert a whole input file: detect its format, and check its jobs against each other."""

from __future__ import annotations

import json
from collections.abc import Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final

from frameworks.jobs.core.api.definitions import MAX_DEFINITION_BYTES
from frameworks.jobs.marathon.convert import chronos, groups, metronome
from frameworks.jobs.marathon.convert.report import HIDDEN, Report
from frameworks.jobs.marathon.convert.schema import Json
from mesos_py.errors import InvalidValue, shortened, shown

MAX_DEFINITIONS: Final = 20_000
# Leaves room for the owner, role and other fields that are stored with a definition.
MAX_JOB_BYTES: Final = MAX_DEFINITION_BYTES - 1024
# The keys that identify each input format. The first row that matches any key wins.
_SIGNS: Final = (
    ("metronome", {"run", "schedules"}),
    ("chronos", {"schedule", "parents"}),
    ("marathon", {"id", "cmd", "apps", "groups", "app", "pods"}),
    ("chronos", {"command"}),
    ("marathon", {"container", "instances"}),
)


class Conversion:
    """The result of converting decoded JSON. Raises InvalidValue if it has too many definitions.

    Attributes:
        reports: The original name and the conversion report of every app, group and job.
        jobs: Each job and its report. The jobs are valid only if no report has `refusals`.
    """

    def __init__(
        self, content: object, *, now_s: float, source: str | None = None, drop: Sequence[str] = ()
    ) -> None:
        self.reports: list[tuple[str, Report]] = []
        self.jobs: list[tuple[Json, Report]] = []
        self._now_s, self._source, self._drop = now_s, source, drop
        self._tree = groups.Tree(self._report_for)
        if isinstance(content, list):
            for position, each in enumerate(content):
                self._add(each, f"input[{position}]")
        else:
            self._add(content, "input")
        self.jobs += self._tree.jobs()
        self._check_jobs()

    def _report_for(self, name: str) -> Report:
        if len(self.reports) == MAX_DEFINITIONS:
            reason = f"an input may have at most {MAX_DEFINITIONS} apps, groups and jobs"
            raise InvalidValue("definition", name, reason)
        self.reports.append((shortened(name, 120), report := Report(self._drop)))
        return report

    def _add(self, raw: object, where: str) -> None:
        if isinstance(raw, dict) and raw.keys() == {"app"}:
            raw = raw["app"]
        if not isinstance(raw, dict):
            self._report_for(where).fail("definition", HIDDEN, "must be a JSON object")
            return
        source = self._source or next((name for name, keys in _SIGNS if keys & raw.keys()), None)
        if source == "marathon":
            self._tree.add(raw, where)
            return
        name = raw.get("id" if source == "metronome" else "name")
        report = self._report_for(name if isinstance(name, str) and name else where)
        if source == "chronos":
            self.jobs.append((chronos.convert(raw, self._now_s, report), report))
        elif source == "metronome":
            self.jobs.append((metronome.convert(raw, report), report))
        else:
            reason = "do not identify a Marathon, Chronos or Metronome definition; see --format"
            report.fail("keys", ", ".join(raw), reason)

    def _check_jobs(self) -> None:
        named: dict[str, tuple[Json, Report]] = {}
        for job, report in self.jobs:
            if (size := len(json.dumps(job, separators=(",", ":")))) > MAX_JOB_BYTES:
                report.fail("definition", f"{size} bytes", f"must be at most {MAX_JOB_BYTES}")
            if "name" in job and named.setdefault(job["name"], (job, report))[0] is not job:
                key = "name" if job["compat_env"] == "chronos" else "id"
                report.fail(key, job["name"], "an earlier job gets the same name; rename one")
        for job, report in self.jobs:
            for name in job.get("after", ()):
                _check_parent(job, name, named[name][0] if name in named else None, report)
        try:
            TopologicalSorter({k: job.get("after", ()) for k, (job, _) in named.items()}).prepare()
        except CycleError as error:
            job, report = named[error.args[1][0]]
            report.fail(_after_field(job), " -> ".join(error.args[1][::-1]), "form a cycle")


def _after_field(job: Json) -> str:
    return "parents" if job["compat_env"] == "chronos" else "dependencies"


def _check_parent(job: Json, name: str, parent: Json | None, report: Report) -> None:
    field = _after_field(job)
    if parent is None:
        report.warn(field, f"waits for a job {shown(name)}, which is not in the input")
    elif parent["type"] != job["type"]:
        report.fail(field, name, f"a {job['type']} job cannot follow a {parent['type']} job")
    elif parent.get("instances") == 0:
        report.warn(field, f"waits until {shown(name)} is scaled above 0 instances")
