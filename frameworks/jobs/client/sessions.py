"""The client's call that runs a command in a task."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from frameworks.jobs.client.connection import Connection
from mesos_py.errors import InvalidValue, NotFound


class SessionCalls(Connection):
    """The part of `JobClient` that works like `mesos-py exec`."""

    def execute(
        self,
        task_id: str,
        command: Sequence[str],
        *,
        stdout: Callable[[bytes], object],
        stderr: Callable[[bytes], object],
        stdin: int | None = None,
    ) -> int:
        """Run a command in a running task, and return its exit code, or 128+N for signal N.

        A command of one word runs in a shell. `stdin` is a file descriptor. If the connection
        breaks, the command ends and this call raises Unavailable.
        """
        from mesos_py.cli.commands.tasks import exec as sessions

        if isinstance(command, str) or not command:
            raise InvalidValue("command", command, "must be a list of words")
        tasks = self._repeat(lambda: self._operator.tasks(task_id=task_id))
        # Another framework could reuse the ID to get the caller's input.
        if len(tasks) != 1:
            raise NotFound(
                "task", task_id, "several frameworks use this ID" if tasks else "not found"
            )
        return sessions.run_session(
            self._operator,
            tasks[0],
            sessions.command_of(command),
            stdin=stdin,
            write=lambda is_stderr, data: (stderr if is_stderr else stdout)(data),
        )
