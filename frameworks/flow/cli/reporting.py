"""The messages of `flow run`: how tasks ended, and why they wait."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter
from typing import Final

import click

from frameworks.flow.core.records import Job, Task
from frameworks.flow.service.engine import Engine
from mesos_py.output.relay import Relay
from mesos_py.scheduler.outcomes import AGENT_LOST, describe_status
from mesos_py.v1.types_pb2 import TaskStatus
from mesos_py.wait_reasons import WaitingLine, main_reason

PROGRAM: Final = "mesos-py flow run"
EXPLAIN_AFTER_S: Final = 2.0
EXPLAIN_AGAIN_S: Final = 5.0


def title_of(task: Task) -> str:
    """Return the name of a task in messages and in the prefix of its output."""
    spec = task.job.spec
    return spec.name if spec.instances == 1 else f"{spec.name}.{task.index}"


class Reporter:
    """Prints the progress of one job to stderr. `close` it afterwards.

    Only `info` and `warn` may be called while the engine runs a round.
    """

    def __init__(self, engine: Engine, relay: Relay, *, quiet: bool) -> None:
        self._engine, self._relay, self._quiet = engine, relay, quiet
        # The tasks whose final launch ended with a status update.
        self._reported: set[Task] = set()
        self._queue_line, self._agent_line = WaitingLine(), WaitingLine()
        self._explain_s = time.monotonic() + EXPLAIN_AFTER_S
        self._explaining: asyncio.Task[None] | None = None

    def info(self, text: str) -> None:
        """Print a message, unless --quiet was given."""
        if not self._quiet:
            self.warn(text)

    def warn(self, text: str) -> None:
        """Print a message that --quiet does not suppress."""
        # A closed stderr must not keep the run from ending its tasks.
        with contextlib.suppress(OSError):
            click.echo(f"{PROGRAM}: {' '.join(text.split())}", err=True)

    def on_status(self, task: Task, status: TaskStatus, *, ran: bool, ended: bool) -> None:
        """Report an update that the queue has applied. `ran` and `ended` describe the launch."""
        now_s, title = time.monotonic(), title_of(task)
        if task.job.killed:
            return
        if not ended:
            self._explain_s = now_s + EXPLAIN_AFTER_S
            if status.wait_reason and self._agent_line.update(status.wait_reason, now_s):
                self.info(f"{title}: {status.wait_reason} (on {task.hostname})")
        elif status.task_id.value != task.task_id:
            self.info(f"{title}: {task.note or describe_status(status)}; trying again")
        else:
            self._reported.add(task)
            # The exit code of a job's only task speaks for itself.
            is_obvious = task.job.spec.instances == 1 and task.code == status.exit_status.exit_code
            if task.code and (not ran or status.state in AGENT_LOST):
                # Such a task prints no error of its own.
                self.warn(f"{title}: {task.note}")
            elif task.code and not is_obvious:
                self.info(f"{title}: {task.note}")

    def on_finished(self, job: Job) -> None:
        """Report the tasks that never reached an agent, because they were refused."""
        if job.killed:
            return
        notes = Counter(task.note for task in job.tasks if task not in self._reported)
        for note, count in notes.items():
            self.warn(f"error: {note}" + (f" ({count} tasks)" if count > 1 else ""))

    def explain_waiting(self, framework_id: str, job: Job) -> None:
        """Say from time to time why tasks wait, unless a task has just started."""
        now_s, waiting = time.monotonic(), job.unfinished - len(self._engine.queue.launched)
        is_busy = self._explaining is not None and not self._explaining.done()
        if self._quiet or not waiting or is_busy or now_s < self._explain_s:
            return
        self._explain_s = now_s + EXPLAIN_AGAIN_S
        task = self._engine.task(job.id)
        if error := self._engine.status()["error"]:
            reason = f"the last round failed: {error}"
        else:
            reason = self._engine.explain(task.name)["reasons"][0]
        # The master knows more than the queue about limits and about other work. It cannot know
        # about failed rounds, bandwidth, ports or the agents that a retry avoids.
        is_own = bool(error or job.spec.bandwidth_mbps or job.spec.ports or task.attempt)
        which = "" if job.spec.instances == 1 else f" for {waiting} more"

        async def say() -> None:
            findings = await self._relay.explain(framework_id)
            text = main_reason(findings, reason if is_own else "") or reason
            if self._queue_line.update(text, time.monotonic()):
                self.info(f"waiting{which}: {text}")

        self._explaining = asyncio.create_task(say())

    async def close(self) -> None:
        if self._explaining is not None:
            self._explaining.cancel()
            await asyncio.gather(self._explaining, return_exceptions=True)
