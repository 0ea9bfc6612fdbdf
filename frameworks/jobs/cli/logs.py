"""The `mesos-py job logs` command."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from tempfile import SpooledTemporaryFile
from typing import TYPE_CHECKING, Final, NamedTuple

from frameworks.jobs.cli import display, waiting
from frameworks.jobs.cli.log_tasks import MAX_TASKS, SUBMITTED_RUN, LogTask, TaskFinder, current
from frameworks.jobs.protocol import Json
from mesos_py.base.exit_codes import Exit
from mesos_py.cli.commands.tasks.logs import parts_before, range_of_last_lines
from mesos_py.errors import (
    InvalidValue,
    MasterUnreachable,
    MesosPyError,
    NotFound,
    NotLeader,
    Unavailable,
)
from mesos_py.model.task_output import describe_gap
from mesos_py.output.copies import Gap
from mesos_py.output.multiplexer import Multiplexer
from mesos_py.output.relay import Relay
from mesos_py.output.sink import Prefixed, write_all
from mesos_py.security.defaults import default_master
from mesos_py.v1.types_pb2 import FrameworkID, Task, TaskID

if TYPE_CHECKING:
    from frameworks.jobs.client import JobClient
    from mesos_py.operator import OperatorClient

MIN_BULK: Final = 20
_BULK_LOGS: Final = 400
_SPOOL_BYTES: Final = 256 * 1024

type _Sink = Callable[[bytes], object]


@dataclass(frozen=True)
class Options:
    """The options of `job logs`."""

    master: str | None
    name: str
    index: int | None
    run: int | None
    earlier: bool
    follow: bool
    from_stderr: bool
    lines: int | None
    prefix: bool | None
    from_stdout: bool = False
    # The number of the submission, for NUMBER_INDEX prefixes.
    number: int | None = None


class _Log(NamedTuple):
    """The stdout or stderr of a task, and the function that prints the stream."""

    task: LogTask
    file: str
    sink: _Sink


class JobLogs:
    """A printer of the output of a service, or of one run of a batch job."""

    def __init__(
        self, job: Json, client: JobClient, operator: OperatorClient, options: Options
    ) -> None:
        """Choose the run to show, given the job's status in `job`. Raises MesosPyError."""
        self._client, self._operator, self._options = client, operator, options
        self._sinks: dict[str, _Sink] = {"stdout": _write, "stderr": _write_error}
        if options.from_stdout != options.from_stderr:
            self._sinks = {"stderr" if options.from_stderr else "stdout": _write}
        self._reported: set[str] = set()
        self._job = job
        self._run = _choose_run(job, options.run)
        self._finder = TaskFinder(operator, f"{job['task_prefix']}{self._run}.", options.index)
        self._tasks: dict[str, LogTask] = {}
        self._live: set[str] = set()
        self._prefix = False
        self._code = Exit.OK
        self._outages: set[str] = set()

    def show(self) -> Exit:
        """Print the output and return the exit code."""
        options, job = self._options, self._job
        tasks = self._find(job)
        instances = (self._stored_run() or job)["instances"]
        if not options.earlier:
            is_scalable = job["type"] == "service" and options.index is None
            tasks = current(tasks, instances if is_scalable else None)
        if not tasks and options.index is not None and options.index >= instances:
            reason = f"the job has {display.counted(instances, 'instance')}, numbered from 0"
            raise InvalidValue("--index", options.index, reason)
        follows = options.follow and self._is_active()
        started = [each for each in tasks if each.state != "starting"]
        if not started and not follows:
            reason = f"no task is known to have started; see `mesos-py job status {options.name}`"
            raise NotFound("job", options.name, "; ".join([reason, *self._finder.gaps[:1]]))
        several = len(tasks) > 1 or (instances > 1 and options.index is None)
        self._prefix = several if options.prefix is None else options.prefix
        self._copy_all([each for each in started if each.state == "ended" or not follows])
        if self._run and not options.earlier and self._is_active():
            self._explain_endings(started)
        if follows:
            for each in job["waits"][:1] if not tasks else ():
                display.say(f"waiting: {display.wait_reason(each)}")
            live = self._logs([each for each in started if each.state != "ended"])
            offsets = {(log.task.task_id, log.file): self._range(log)[0] for log in live}
            asyncio.run(self._follow(offsets))
        self._check_coverage()
        if (run := self._stored_run()) and run["state"] in ("failed", "stopped"):
            display.say(display.with_message(f"note: run {self._run} {run['state']}", run))
            if run["failed"] and "stderr" not in self._sinks:
                display.say("note: --stderr shows the error output")
        return self._code

    def agent_of(self, task_id: str) -> str:
        return self._tasks[task_id].agent_id

    def is_live(self, task_id: str) -> bool:
        return task_id in self._live

    def _find(self, job: Json) -> list[LogTask]:
        tasks = self._finder.find(job)
        self._job = job
        self._explain_outages()
        self._tasks.update((each.task_id, each) for each in tasks)
        self._live = {each.task_id for each in tasks if each.state != "ended"}
        return tasks

    def _explain_outages(self) -> None:
        """Say once per outage why the output of tasks on an unreachable agent has stopped."""
        waits = (each for each in self._job["waits"] if "is unreachable" in each["reason"])
        reasons = {each["reason"] for each in waits if (each["run"] or 0) == self._run}
        for reason in sorted(reasons - self._outages):
            display.say(f"note: {reason}")
        self._outages = reasons

    def _stored_run(self) -> Json | None:
        return next((each for each in self._job["runs"] if each["run"] == self._run), None)

    def _is_active(self) -> bool:
        if not self._run:
            return bool(self._job["state"] != "stopped")
        run = self._stored_run()
        return bool(self._live) or (run is not None and run["state"] == "running")

    def _check_coverage(self) -> None:
        gaps = self._finder.gaps if self._options.earlier else []
        if (run := self._stored_run()) and self._options.index is None:
            found = {each.instance for each in self._tasks.values()}
            if (count := run["succeeded"] + run["failed"] - len(found)) > 0:
                missing = f"the task history lacks {display.counted(count, 'instance')}"
                gaps = [missing, *self._finder.gaps]
        for text in gaps:
            self._report(text)

    def _report(self, text: str) -> None:
        self._code = Exit.INCOMPLETE
        # Report each message once, because stdout and stderr usually fail for the same reason.
        if text not in self._reported:
            self._reported.add(text)
            display.say(f"incomplete: {text}")

    def _title(self, task: LogTask) -> str:
        attempt = task.task_id.removeprefix(f"{self._job['task_prefix']}{self._run}.")
        if self._options.number is None or self._run != SUBMITTED_RUN:
            return attempt
        # With --all, the end of the task ID tells the attempts of one index apart.
        return f"{self._options.number}_{attempt if self._options.earlier else task.instance}"

    def _explain_endings(self, tasks: list[LogTask]) -> None:
        """Say why tasks were killed or lost, which their own output does not show."""
        ended = {each["task_id"]: each for each in self._job["ended"]}
        for task in tasks:
            if (row := ended.get(task.task_id)) and row["state"] in ("killed", "lost"):
                display.say(display.with_message(f"note: {self._title(task)} {row['state']}", row))

    def _logs(self, tasks: list[LogTask]) -> list[_Log]:
        return [_Log(task, file, sink) for task in tasks for file, sink in self._sinks.items()]

    def _range(self, log: _Log) -> tuple[int, int | None]:
        task = log.task
        if (lines := self._options.lines) is not None:
            framework_id = FrameworkID(value=task.framework_id)
            ids = Task(task_id=TaskID(value=task.task_id), framework_id=framework_id)
            # Ignore errors here, because reading the output afterwards reports them.
            with contextlib.suppress(NotFound, Unavailable):
                return range_of_last_lines(self._operator, ids, log.file, lines)
        return 0, None

    @contextlib.contextmanager
    def _writer(self, task: LogTask, sink: _Sink) -> Iterator[Callable[[bytes | Gap], None]]:
        """Yield a function that prints a task's output.

        If the `with` block fails to read the output, report the error and continue. An unreachable
        master still raises MasterUnreachable.
        """
        lines = Prefixed(f"{self._title(task)} | ".encode())

        def write(data: bytes | Gap) -> None:
            if isinstance(data, Gap):
                self._report(f"{task.task_id}: {data.reason}")
            else:
                sink(lines.lines(data) if self._prefix else data)

        try:
            yield write
        except MasterUnreachable:
            raise
        except MesosPyError as error:
            write(Gap(error.message))
        sink(lines.end())

    def _copy_all(self, tasks: list[LogTask]) -> None:
        """Print the tasks' output in order.

        Ended tasks are read in bulk, to save history lookups.
        """
        for (_, state), group in groupby(tasks, attrgetter("framework_id", "state")):
            alike = list(group)
            if state == "ended" and len(alike) >= MIN_BULK and self._options.lines is None:
                asyncio.run(self._copy_ended(self._logs(alike)))
            else:
                for log in self._logs(alike):
                    self._copy(log)

    async def _copy_ended(self, logs: list[_Log]) -> None:
        relay = Relay(self._options.master or default_master())
        reader = Multiplexer(relay, self, display.say)
        try:
            for start in range(0, len(logs), _BULK_LOGS):
                with contextlib.ExitStack() as stack:
                    part = logs[start : start + _BULK_LOGS]
                    spools = [stack.enter_context(SpooledTemporaryFile(_SPOOL_BYTES)) for _ in part]
                    pairs = list(zip(part, spools, strict=True))
                    spooled = (log._replace(sink=spool.write) for log, spool in pairs)
                    await asyncio.gather(*(self._stream(reader, log, 0) for log in spooled))
                    for log, spool in pairs:
                        spool.seek(0)
                        while data := spool.read(_SPOOL_BYTES):
                            log.sink(data)
        finally:
            await reader.close()
            await relay.close()

    def _copy(self, log: _Log) -> None:
        task, file, sink = log
        with self._writer(task, sink) as write:
            offset, end = self._range(log)
            parts = self._operator.read_log(task.framework_id, task.task_id, file, offset=offset)
            for part in parts_before(end, parts):
                if part.offset != offset:
                    write(Gap(describe_gap(offset, part.offset)))
                offset = part.offset + len(part.data)
                write(part.data)

    async def _stream(self, reader: Multiplexer, log: _Log, offset: int) -> None:
        task, file, sink = log
        with self._writer(task, sink) as write:
            ids, known = (task.framework_id, task.task_id), task.state == "running"
            async for data in reader.read(*ids, file, known=known, offset=offset):
                write(data)

    def _new_tasks(self) -> Iterator[list[LogTask]]:
        """Yield the live tasks, then poll the job while it is active and yield its new tasks."""
        seen = {each.task_id for each in self._tasks.values() if each.state != "starting"}
        yield [self._tasks[each] for each in sorted(seen & self._live)]
        # Do not wait for a leader election, because Ctrl-C takes effect only after the current
        # poll.
        self._operator.election_timeout_s = 0.0
        for job in waiting.poll(self._client, self._options.name, limit=MAX_TASKS):
            tasks = []
            with contextlib.suppress(Unavailable, NotLeader):
                tasks = self._find(job) if job else []
            new = [each for each in tasks if each.state != "starting" and each.task_id not in seen]
            seen.update(each.task_id for each in new)
            yield new
            if not self._is_active():
                break
        self._live = set()

    async def _follow(self, offsets: dict[tuple[str, str], int]) -> None:
        relay = Relay(self._options.master or default_master())
        readers: dict[str, Multiplexer] = {}
        batches = self._new_tasks()
        try:
            async with asyncio.TaskGroup() as group:
                while (tasks := await asyncio.to_thread(next, batches, None)) is not None:
                    for log in self._logs(tasks):
                        task = log.task
                        if task.framework_id not in readers:
                            readers[task.framework_id] = Multiplexer(relay, self, display.say)
                        offset = offsets.get((task.task_id, log.file), 0)
                        group.create_task(self._stream(readers[task.framework_id], log, offset))
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        finally:
            for reader in readers.values():
                await reader.close()
            await relay.close()


def _choose_run(job: Json, run: int | None) -> int:
    """Return the run to show, which is 0 for a service."""
    if job["type"] != "batch":
        if run is not None:
            raise InvalidValue("--run", run, "is only for batch jobs")
        return 0
    if (latest := waiting.latest_run(job)) is None:
        raise NotFound("job", job["name"], "has not run yet")
    if run is not None and run > latest:
        raise NotFound("run", str(run), f"the job's latest run is {latest}")
    return run or latest


def _write(data: bytes) -> None:
    write_all(sys.stdout.buffer, data)


def _write_error(data: bytes) -> None:
    write_all(sys.stderr.buffer, data)
