"""Select and follow the tasks of a job, for `mesos-py logs`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby
from operator import attrgetter
from tempfile import SpooledTemporaryFile
from typing import TYPE_CHECKING, Final

from frameworks.jobs.cli import display, waiting
from frameworks.jobs.cli.connection import connect
from frameworks.jobs.cli.log_tasks import (
    MAX_TASKS,
    SUBMITTED_RUN,
    LogTask,
    TaskFinder,
    current,
    status_of,
)
from frameworks.jobs.protocol import Json, job_path
from mesos_py.base.exit_codes import Exit
from mesos_py.base.human_units import counted
from mesos_py.cli.logs.printer import Log, Options, Printer, say
from mesos_py.errors import InvalidValue, NotFound, NotLeader, Unavailable
from mesos_py.model.work_names import TaskKey, Work
from mesos_py.output.lines import paced
from mesos_py.output.multiplexer import Multiplexer
from mesos_py.output.relay import Relay
from mesos_py.security.defaults import default_master

if TYPE_CHECKING:
    from frameworks.jobs.client import JobClient
    from mesos_py.operator import OperatorClient

MIN_BULK: Final = 20
_BULK_LOGS: Final = 400
_SPOOL_BYTES: Final = 256 * 1024


def show(operator: OperatorClient, work: Work, options: Options) -> Exit:
    """Print the output of a job or submission, and return the exit code. Raises MesosPyError."""
    with connect(options.master, options.timeout_s) as client:
        job, run = _status_and_run(client, work)
    options = replace(options, index=work.selection(options.index), run=options.run or run)
    # NUMBER_INDEX does not name the members of a gang, which share one index.
    number = None if work.is_gang else work.number
    with connect(options.master, options.timeout_s, polls=True) as poller:
        return JobLogs(job, poller, operator, options, number).show()


def _status_and_run(client: JobClient, work: Work) -> tuple[Json, int | None]:
    """Return the status of the work's job, and the run that the work's name selects, if any."""
    if work.job is None:
        assert work.number is not None
        return status_of(client, client.submission(work.number, records=False)), SUBMITTED_RUN
    job = client.request("GET", job_path(work.job), {"limit": str(MAX_TASKS)})
    return job, None if work.match == "job" else int(work.task_prefix.split(".")[-2]) or None


class JobLogs:
    """A printer of the output of a service, or of one run of a batch job."""

    def __init__(
        self,
        job: Json,
        client: JobClient,
        operator: OperatorClient,
        options: Options,
        number: int | None = None,
    ) -> None:
        """Choose the run to show, given the job's status in `job`. Raises MesosPyError.

        `number` is the number of the submission, for NUMBER_INDEX prefixes.
        """
        self._client, self._operator, self._options = client, operator, options
        self._printer = Printer(options)
        self._job, self._number = job, number
        self._run = _choose_run(job, options.run)
        self._finder = TaskFinder(operator, f"{job['task_prefix']}{self._run}.", options.index)
        self._tasks: dict[str, LogTask] = {}
        self._live: set[str] = set()
        self._prefix = False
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
            reason = f"the job has {counted(instances, 'instance')}, numbered from 0"
            raise InvalidValue("--index", options.index, reason)
        follows = options.follow and self._is_active()
        started = [each for each in tasks if each.state != "starting"]
        if not started and not follows:
            reason = f"no task is known to have started; see `mesos-py job status {job['name']}`"
            raise NotFound("job", job["name"], "; ".join([reason, *self._finder.gaps[:1]]))
        several = len(tasks) > 1 or (instances > 1 and options.index is None)
        self._prefix = several if options.prefix is None else options.prefix
        self._printer.is_strict = len(started) == 1 and not follows
        self._copy_all([each for each in started if each.state == "ended" or not follows])
        if self._run and not options.earlier and self._is_active():
            self._explain_endings(started)
        if follows:
            for each in job["waits"][:1] if not tasks else ():
                say(f"waiting: {display.wait_reason(each)}")
            live = self._logs([each for each in started if each.state != "ended"])
            offsets = {
                (log.task.task_id, log.file): self._printer.range_of(self._operator, log)[0]
                for log in live
            }
            asyncio.run(self._follow(offsets))
        self._check_coverage()
        if (run := self._stored_run()) and run["state"] in ("failed", "stopped"):
            what = f"submission {job['submission']}" if job["submission"] else f"run {self._run}"
            say(display.with_message(f"note: {what} {run['state']}", run))
            if run["failed"] and "stderr" not in self._printer.sinks:
                say("note: --stderr shows the error output")
        return self._printer.code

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
            say(f"note: {reason}")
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
                missing = f"the task history lacks {counted(count, 'instance')}"
                gaps = [missing, *self._finder.gaps]
        for text in gaps:
            self._printer.report(f"incomplete: {text}")

    def _title(self, task: LogTask) -> str:
        attempt = task.task_id.removeprefix(f"{self._job['task_prefix']}{self._run}.")
        if self._number is None or self._run != SUBMITTED_RUN:
            return attempt
        # With --all, the end of the task ID tells the attempts of one index apart.
        return f"{self._number}_{attempt if self._options.earlier else task.instance}"

    def _explain_endings(self, tasks: list[LogTask]) -> None:
        """Say why tasks were killed or lost, which their own output does not show."""
        ended = {each["task_id"]: each for each in self._job["ended"]}
        for task in tasks:
            if (row := ended.get(task.task_id)) and row["state"] in ("killed", "lost"):
                say(display.with_message(f"note: {self._title(task)} {row['state']}", row))

    def _logs(self, tasks: list[LogTask]) -> list[Log]:
        logs = []
        for task in tasks:
            title = self._title(task) if self._prefix else None
            logs += self._printer.logs_of(TaskKey(task.framework_id, task.task_id), title)
        return logs

    def _copy_all(self, tasks: list[LogTask]) -> None:
        """Print the tasks' output in order.

        Ended tasks are read in bulk, to save history lookups.
        """
        is_whole = self._options.lines is None and self._options.size is None
        for (_, state), group in groupby(tasks, attrgetter("framework_id", "state")):
            alike = list(group)
            if state == "ended" and len(alike) >= MIN_BULK and is_whole:
                asyncio.run(self._copy_ended(self._logs(alike)))
            else:
                for log in self._logs(alike):
                    self._printer.copy(self._operator, log)

    async def _copy_ended(self, logs: list[Log]) -> None:
        relay = Relay(self._options.master or default_master())
        reader = Multiplexer(relay, self, say)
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

    async def _stream(self, reader: Multiplexer, log: Log, offset: int) -> None:
        known = self._tasks[log.task.task_id].state == "running"
        source = reader.read(*log.task, log.file, known=known, offset=offset)
        with self._printer.writer(log) as writer:
            async with contextlib.aclosing(paced(source, writer.lines)) as items:
                async for data in items:
                    if data is None:
                        writer.show_progress()
                    else:
                        writer.write(data)

    def _new_tasks(self) -> Iterator[list[LogTask]]:
        """Yield the live tasks, then poll the job while it is active and yield its new tasks."""
        seen = {each.task_id for each in self._tasks.values() if each.state != "starting"}
        yield [self._tasks[each] for each in sorted(seen & self._live)]
        # Do not wait for a leader election, because Ctrl-C takes effect only after the current
        # poll.
        self._operator.election_timeout_s = 0.0
        for job in waiting.poll(self._client, self._job["name"], limit=MAX_TASKS):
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
                            readers[task.framework_id] = Multiplexer(relay, self, say)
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
