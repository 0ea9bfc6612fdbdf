"""Find the results of a run, and pack them in the layout that `mesos-py cp` writes."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from master.api.operator.service import OperatorService
from master.console.downloads.archive import Archive
from master.console.pages import job_api, run_tasks
from master.console.pages.sandbox import agent_timeout
from master.console.paging import Json, Query
from mesos_py.errors import Conflict, Forbidden, MesosPyError, Unavailable
from mesos_py.model import result_tasks, run_records
from mesos_py.model.copy_names import RECORD
from mesos_py.model.output_paths import NOT_WRITTEN
from mesos_py.model.run_states import RunState
from mesos_py.model.sandbox_archive import OUTPUTS, decode
from mesos_py.model.task_units import unit_labels
from mesos_py.security.caller import Caller
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import ReadLogRequest

MAX_INDICES: Final = 10_000
_MAX_PROBES: Final = 20
_MAX_STEM: Final = 60


@dataclass(frozen=True, slots=True)
class Results:
    """What one download contains.

    Attributes:
        tasks: The task that has the files of each selected index.
        indices: The selected indices. Each gets a folder if there are several.
        gaps: The reasons why the results are not final, as far as they are known beforehand.
    """

    name: str
    tasks: Mapping[int, pb.Task]
    indices: range
    is_gang: bool
    record: Json | None
    gaps: list[str]


class _Selection(NamedTuple):
    """The work that a request names. `only` is the index that it selects, if any."""

    name: str
    state: str
    task_prefix: str
    size: int
    only: int | None = None


async def find(query: Query) -> Results:
    """Find the results of a submission or its `index`, or of the `run` of the job `name`."""
    number = query.text("number")
    name, state, prefix, size, only = await (_of_submission if number else _of_job)(query)
    indices = range(size) if only is None else range(only, only + 1)
    if len(indices) > MAX_INDICES:
        raise Conflict(f"a download has at most {MAX_INDICES} indices; use `mesos-py cp`")
    if not (tasks := result_tasks.latest(await run_tasks.live_and_ended(query, prefix))):
        raise Conflict("the run has not started, or its tasks are no longer known")
    await _require_readable(query, tasks)
    return Results(
        name=re.sub(r"[^\w.-]+", "_", name)[:_MAX_STEM],
        tasks=tasks,
        indices=indices,
        is_gang=bool(unit_labels(tasks[min(tasks)].labels).gang),
        record=await _record(query, number, only) if number else None,
        gaps=[] if state == RunState.SUCCEEDED else [f"the run's state is {state}"],
    )


async def _of_submission(query: Query) -> _Selection:
    wanted = {key: value for key in ("number", "index") if (value := query.text(key))}
    run = await job_api.request(query, "GET", "/submissions/details", wanted | {"limit": "1"})
    number, prefix, size = run["number"], run["task_prefix"], run["count"] * run.get("members", 1)
    if "index" not in wanted or run["count"] == 1:
        return _Selection(f"{number}-{run['name']}", run["run_state"], prefix, size)
    [row] = run["records"]["rows"]
    name = f"{number}_{row['index']}-{run['name']}"
    return _Selection(name, row["run_state"], f"{prefix}{row['index']}.", size, row["index"])


async def _of_job(query: Query) -> _Selection:
    name, number = query.required("name"), query.integer("run", 0, 1, 2**53)
    job = await job_api.request(query, "GET", job_api.job_path(name), {"limit": "0"})
    if (run := next((each for each in job["runs"] if each["run"] == number), None)) is None:
        raise Conflict(f"job {name!r} has no run {number}")
    prefix = f"{job['task_prefix']}{number}."
    return _Selection(f"{name}-run-{number}", run["run_state"], prefix, run["instances"])


async def _record(query: Query, number: str, index: int | None) -> Json:
    wanted = {"number": number} | ({} if index is None else {"index": str(index)})
    record = await job_api.request(query, "GET", run_records.RECORD_PATH, wanted)
    while (start := record.pop("next")) is not None:
        following = wanted | {"from": str(start)}
        page = await job_api.request(query, "GET", run_records.RECORD_PATH, following)
        record |= {"indices": record["indices"] + page["indices"], "next": page["next"]}
    return record


def _request(task: pb.Task, path: str) -> ReadLogRequest:
    return ReadLogRequest(framework_id=task.framework_id, task_id=task.task_id, path=path)


async def _require_readable(query: Query, tasks: Mapping[int, pb.Task]) -> None:
    """Raise MesosPyError if no sandbox can be read, because a page cannot see a download fail."""
    errors: list[MesosPyError] = []
    silent: set[str] = set()
    for task in (each for each in tasks.values() if each.agent_id.value not in silent):
        if len(errors) == _MAX_PROBES:
            return  # Later sandboxes may be readable, and the archive lists those that are not.
        try:
            async with agent_timeout():
                await query.operator.sandboxes.list_files(_request(task, ""), query.view.caller)
        except Forbidden:
            raise
        except MesosPyError as error:
            errors.append(error)
            if isinstance(error, Unavailable):
                silent.add(task.agent_id.value)
        else:
            return
    raise errors[0]


async def pack(
    results: Results, operator: OperatorService, caller: Caller
) -> AsyncGenerator[bytes]:
    """Yield the archive. Raises MesosPyError if a transfer breaks off inside a sandbox."""
    archive, is_sweep = Archive(results.name), len(results.indices) > 1
    archive.gaps += results.gaps
    copied = set()
    for index in results.indices:
        task, folder = results.tasks.get(index), str(index) if is_sweep else ""
        # Usually only the leader of a gang writes results, and the others may then be stopped.
        is_optional = results.is_gang and index > 0 and task is not None
        if not is_optional and (reason := result_tasks.why_not_succeeded(task)):
            archive.lacks(folder, reason)
        if task is None:
            continue
        archive.begin(folder, ignored=NOT_WRITTEN if is_optional else None)
        try:
            async for chunk in operator.sandboxes.read_log(_request(task, OUTPUTS), caller):
                copied.add(index)
                for record in decode(chunk.data):
                    archive.add(record)
                yield archive.take()
        except MesosPyError as error:
            if index in copied or isinstance(error, Forbidden):
                raise
            archive.lacks(folder, error.message)
        archive.require_closed()
    for name, text in _descriptions(results.record, copied):
        archive.add_text(name, text)
    yield archive.finish()


def _descriptions(record: Json | None, copied: set[int]) -> Iterator[tuple[str, str]]:
    if record is not None:
        yield RECORD, run_records.as_text(record)
        if len(record["indices"]) > 1:
            yield run_records.TABLE, run_records.table_of(record, copied.__contains__)
