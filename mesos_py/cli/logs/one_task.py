"""Print or follow the files of one task of any framework."""

from __future__ import annotations

import queue
import threading
from collections.abc import Iterator
from typing import TYPE_CHECKING

from mesos_py.base.exit_codes import Exit
from mesos_py.cli.logs.outages import await_agent
from mesos_py.cli.logs.printer import Log, Options, Printer, write_parts
from mesos_py.cli.options import open_master
from mesos_py.errors import NotFound, Unavailable
from mesos_py.model.task_states import TASK_UNREACHABLE, is_terminal
from mesos_py.model.work_names import TaskKey
from mesos_py.output.copies import Gap

if TYPE_CHECKING:
    from mesos_py.operator import LogPart, OperatorClient
    from mesos_py.v1.types_pb2 import Task


def show(client: OperatorClient, task: Task, options: Options) -> Exit:
    """Print a task's output and return the exit code. Raises MesosPyError."""
    printer = Printer(options)
    printer.is_strict = True
    key = TaskKey(task.framework_id.value, task.task_id.value)
    logs = printer.logs_of(key, key.task_id if options.prefix else None)
    if options.follow and not is_terminal(task.state):
        _follow(printer, task, logs, options)
    else:
        for log in logs:
            printer.copy(client, log)
    return printer.code


def _follow(printer: Printer, task: Task, logs: list[Log], options: Options) -> None:
    """Follow each file on a thread, until the task ends or one of the reads fails."""
    outcomes: queue.SimpleQueue[Exception | None] = queue.SimpleQueue()

    def follow(log: Log) -> None:
        try:
            # A client tracks the leader without a lock, so each thread has its own.
            with open_master(options.master, options.timeout_s) as client:
                offset = printer.range_of(client, log)[0]
                with printer.writer(log) as writer:

                    def write(data: bytes | Gap) -> None:
                        writer.write(data)
                        writer.show_progress()

                    parts = _parts(client, task, log, offset, says=log is logs[0])
                    write_parts(write, offset, parts)
        except Exception as error:
            outcomes.put(error)
        else:
            outcomes.put(None)

    for log in logs:
        # Daemon threads do not keep the process alive after Ctrl-C or an error.
        threading.Thread(target=follow, args=(log,), daemon=True).start()
    for _ in logs:
        if (error := outcomes.get()) is not None:
            raise error


def _parts(
    client: OperatorClient, task: Task, log: Log, offset: int, *, says: bool
) -> Iterator[LogPart]:
    """Yield a file's parts until the task ends, also after an outage of a job's agent."""
    if task.state == TASK_UNREACHABLE:
        await_agent(client, task, says=says)
    while True:
        try:
            for part in client.read_log(*log.task, log.file, offset=offset, follow=True):
                offset = part.offset + len(part.data)
                yield part
        except NotFound, Unavailable:
            if not await_agent(client, task, says=says):
                raise
        else:
            return
