"""Validate a converted job, and report errors under the field names of the input file."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.marathon.convert.report import HIDDEN, Report
from frameworks.jobs.marathon.convert.schema import Json
from mesos_py.errors import InvalidValue

_MAY_HOLD_SECRETS: Final = ("command", "uris", "docker", "health")
# Placeholders that replace these fields if they are invalid, so that validation can continue.
# Removing the fields would cause further errors.
_STAND_INS: Final = {"name": "job", "command": "true", "image": "image"}


def check(document: Json, sources: Mapping[str, str], report: Report) -> None:
    """Report each field that `parse_job` rejects. `sources` maps job fields to input fields."""
    job, seen = dict(document), set()
    reported = {each.field for each in report.refusals}
    while error := _first_error(job):
        key = re.split(r"[.\[]", error.field)[0]
        if key in seen:
            return
        seen.add(key)
        source = sources.get(error.field) or sources.get(key, key)
        if source not in reported:
            hide = key in _MAY_HOLD_SECRETS and error.value is not None
            detail = "" if error.field == key else f" (as the job's {error.field})"
            report.fail(source, HIDDEN if hide else error.value, error.reason + detail)
        job.pop(key, None)
        if key in _STAND_INS:
            job[key] = _STAND_INS[key]
        elif key == "ports":
            job.pop("health", None)


def _first_error(job: Json) -> InvalidValue | None:
    try:
        parse_job(job)
    except InvalidValue as error:
        return error
    return None
