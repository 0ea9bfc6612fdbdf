"""Find the results of a run, and pack them in the layout that `mesos-py cp` writes."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from master.api.operator.service import OperatorService
from master.console.downloads.archive import Archive
from master.console.pages import job_api, run_tasks
from master.console.pages.sandbox import agent_timeout
from master.console.paging import Json, Query
from mesos_py.errors import Conflict, Forbidden, MesosPyError
from mesos_py.model import result_tasks, run_records
from mesos_py.model.copy_names import RECORD
from mesos_py.model.output_paths import NOT_WRITTEN
from mesos_py.model.run_states import RunState
from mesos_py.model.sandbox_archive import OUTPUTS, decode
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


async def find(query: Query) -> Results:
    """Find the results of a submission or its `index`, or of the `run` of the job `name`."""
    record, only = None, None
    if number := query.text("number"):
        wanted = {"number": number} | ({"index": text} if (text := query.text("index")) else {})
        found = await job_api.request(query, "GET", "/submissions/details", wanted | {"limit": "1"})
        state, prefix, members = found["run_state"], found["task_prefix"], found.get("members", 1)
        name, count, is_gang = str(found["number"]), found["count"] * members, members > 1
        if "index" in wanted and not is_gang:
            only, state = (found["records"]["rows"][0][key] for key in ("index", "run_state"))
            name, prefix = f"{name}_{only}", f"{prefix}{only}."
        name = f"{name}-{found['name']}"
    else:
        name, wanted_run = query.required("name"), query.integer("run", 0, 1, 2**53)
        job = await job_api.request(query, "GET", job_api.job_path(name), {"limit": "0"})
        if (found := next((e for e in job["runs"] if e["run"] == wanted_run), {})) == {}:
            raise Conflict(f"job {name!r} has no run {wanted_run}")
        state, prefix, count = (
            found["run_state"],
            f"{job['task_prefix']}{wanted_run}.",
            found["instances"],
        )
        name, is_gang = f"{name}-run-{wanted_run}", False
    indices = range(count) if only is None else range(only, only + 1)
    if len(indices) > MAX_INDICES:
        raise Conflict(f"a download has at most {MAX_INDICES} indices; use `mesos-py cp`")
    if not (tasks := result_tasks.latest(await run_tasks.live_and_ended(query, prefix))):
        raise Conflict("the run has not started, or its tasks are no longer known")
    await _require_readable(query, tasks)
    if number:
        record = await _record(query, number, only)
    gaps = [] if state == RunState.SUCCEEDED else [f"the run's state is {state}"]
    stem = re.sub(r"[^\w.-]+", "_", name)[:_MAX_STEM]
    return Results(stem, tasks, indices, is_gang, record, gaps)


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
    errors = []
    for task in {each.agent_id.value: each for each in tasks.values()}.values():
        try:
            async with agent_timeout():
                await query.operator.sandboxes.list_files(_request(task, ""), query.view.caller)
        except MesosPyError as error:
            errors.append(error)
            if len(errors) == _MAX_PROBES:
                break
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
