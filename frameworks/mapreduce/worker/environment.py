"""Environment variables for programs, compatible with Hadoop Streaming."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from frameworks.mapreduce import conf
from frameworks.mapreduce.model.ids import AttemptName
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.model.work import Work

# Stay below the kernel's limits: 128 KB per string (MAX_ARG_STRLEN) and 2 MB in total (ARG_MAX).
MAX_VALUE: Final = 64 * 1024
MAX_ALL: Final = 1024 * 1024

_OWN_ROOT: Final = Path(__file__).resolve().parents[3]
_REFERENCE: Final = re.compile(r"\$(\w+)|\$\{(\w+)\}")
_NOT_IN_NAME: Final = re.compile(r"[^A-Za-z0-9_]")

# Deprecated aliases of task properties. Those of job properties are in `conf`.
_DEPRECATED: Final = {
    "mapreduce.job.id": ("mapred.job.id",),
    "mapreduce.job.user.name": ("user.name",),
    "mapreduce.job.local.dir": ("job.local.dir",),
    "mapreduce.job.maps": ("mapred.map.tasks",),
    "mapreduce.job.reduces": ("mapred.reduce.tasks",),
    "mapreduce.job.name": ("mapred.job.name",),
    "mapreduce.task.id": ("mapred.tip.id",),
    "mapreduce.task.attempt.id": ("mapred.task.id",),
    "mapreduce.task.ismap": ("mapred.task.is.map",),
    "mapreduce.task.partition": ("mapred.task.partition",),
    "mapreduce.task.output.dir": ("mapred.work.output.dir",),
    "mapreduce.map.input.file": ("map.input.file",),
    "mapreduce.map.input.start": ("map.input.start",),
    "mapreduce.map.input.length": ("map.input.length",),
    "mapreduce.input.fileinputformat.inputdir": ("mapred.input.dir",),
    "mapreduce.output.fileoutputformat.outputdir": ("mapred.output.dir",),
}


def task_properties(
    spec: JobSpec, work: Work, name: AttemptName, *, local_dir: str
) -> dict[str, str]:
    """Return the job's properties plus those that describe this attempt.

    For a combined split, the input file properties describe its first file.
    """
    found = dict(spec.conf)
    found |= {
        "mapreduce.job.id": spec.job_id,
        "mapreduce.job.name": spec.name,
        "mapreduce.job.user.name": spec.user,
        "mapreduce.job.local.dir": local_dir,
        "mapreduce.job.reduces": str(spec.reduces),
        "mapreduce.input.fileinputformat.inputdir": ",".join(spec.inputs),
        "mapreduce.output.fileoutputformat.outputdir": spec.output,
        "mapreduce.task.id": name.task_id,
        "mapreduce.task.attempt.id": str(name),
        "mapreduce.task.ismap": "true" if name.kind == "map" else "false",
        "mapreduce.task.partition": str(name.task),
        "mapreduce.task.output.dir": work.out.rpartition("/")[0] or spec.output,
    }
    if work.maps:
        found["mapreduce.job.maps"] = str(work.maps)
    if work.split is not None and work.split.pieces:
        piece = work.split.pieces[0]
        length = piece.length if piece.length >= 0 else work.split.size
        found |= {
            "mapreduce.map.input.file": piece.url,
            "mapreduce.map.input.start": str(piece.start),
            "mapreduce.map.input.length": str(length),
        }
    return found


def program_environment(
    given: Mapping[str, str],
    properties: Mapping[str, str],
    env: Mapping[str, str],
    *,
    cwd: str,
    tmp: str,
) -> dict[str, str]:
    """Build a program's environment from the worker's (`given`), the properties and -cmdenv.

    Later sources win. Each property is exported under all its names, with `_` for non-alphanumeric
    characters. Values that exec would reject are omitted.
    """
    shown: dict[str, str] = {}
    budget = MAX_ALL
    for name, text in properties.items():
        for known in (name, *_deprecated_names(name)):
            size = len(known) + len(text.encode("utf-8", "surrogateescape")) + 2
            if size <= MAX_VALUE and size <= budget and "\0" not in text:
                shown[_NOT_IN_NAME.sub("_", known)] = text
                budget -= size
    found = {**_without_own_path(given), **shown, "TMPDIR": tmp, "PWD": cwd}
    # The task variables of a stored job without this property were never validated.
    if conf.RECORDS.name in properties:
        kind = "map" if properties.get("mapreduce.task.ismap") == "true" else "reduce"
        for name, text in conf.task_variables(properties, kind).items():
            found[name] = _REFERENCE.sub(lambda used: found.get(used[1] or used[2], ""), text)
    found.update(env)
    found["PATH"] = f"{cwd}:{found.get('PATH', '/usr/local/bin:/usr/bin:/bin')}"
    return found


def _without_own_path(given: Mapping[str, str]) -> dict[str, str]:
    """Drop our installation from PYTHONPATH, where it would shadow a program's packages."""
    found = dict(given)
    entries = found.pop("PYTHONPATH", "").split(os.pathsep)
    kept = [each for each in entries if each[:1] != "/" or Path(each).resolve() != _OWN_ROOT]
    if any(kept):
        found["PYTHONPATH"] = os.pathsep.join(kept)
    return found


def _deprecated_names(name: str) -> tuple[str, ...]:
    declared = conf.ALL.get(name)
    old = declared.old if declared is not None else ()
    return (*old, *(text for text in _DEPRECATED.get(name, ()) if text not in old))
