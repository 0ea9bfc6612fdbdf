"""Create the submission of `mesos-py run` or `mesos-py shell`."""

from __future__ import annotations

import contextlib
import os
import re
import signal
from collections.abc import Callable, Iterator
from dataclasses import asdict
from itertools import chain
from typing import Any, Final, NamedTuple

import click

from frameworks.jobs.cli.files.sources import secret_sources
from frameworks.jobs.cli.run import fields, terminals
from frameworks.jobs.client import JobClient
from frameworks.jobs.protocol import Json
from mesos_py.base.exit_codes import Exit
from mesos_py.cli import local_files, process
from mesos_py.cli.deadline import Deadline
from mesos_py.cli.options import naming_the_default
from mesos_py.cli.output import printable
from mesos_py.cli.queue_options import QUEUE_OPTIONS
from mesos_py.cli.upload_option import uploaded
from mesos_py.errors import InvalidValue, Refused, Unavailable
from mesos_py.model.mount_links import targets_in
from mesos_py.model.work_names import NUMBER

PROGRAM: Final = "mesos-py run"
_MAX_STEM: Final = 80
_ENDING_SIGNALS: Final = ("SIGINT", "SIGTERM", "SIGHUP")


class Submitted(NamedTuple):
    """A new submission, and what to tell its owner.

    Attributes:
        job: The unique name of the submission's job.
        fields: The job's fields.
        wait: Why the run cannot start now, if that was checked.
    """

    number: int
    job: str
    fields: Json
    files: local_files.LocalFiles
    warnings: list[str]
    wait: str

    @property
    def notes(self) -> list[str]:
        """What to tell an owner who does not follow the run."""
        return list(filter(None, (self.files.hint and f"note: {self.files.hint}", self.wait)))


def run(
    master: str | None, options: dict[str, Any], load_follow: Callable[[], Callable[..., int]]
) -> int:
    """Submit a run, follow it unless it is detached, and return the exit code.

    `load_follow` imports and returns `attached.follow`.
    """
    request = fields.request_of(options)
    with (
        naming_the_default(master),
        Deadline(options["timeout_s"], PROGRAM) as deadline,
        JobClient(master or None) as client,
        contextlib.ExitStack() as stack,
    ):
        if options["detach"]:
            request["job_name"] = unique_name(request["job"]["name"])
            with deadline.interrupting():
                _announce(submit(client, master, request, options, deadline), options)
            return Exit.OK

        request["attach"] = terminals.attachment_of(options)
        if not options["interactive"]:
            stack.enter_context(terminals.warning_of_unread_stdin(PROGRAM))
        signals = _Signals(stack)
        with deadline.interrupting():
            submitted = submit(client, master, request, options, deadline, signals)
        # The task starts while this process loads what it needs to follow the output.
        follow = load_follow()
        process.resume_gc()
        return follow(master, submitted, options, deadline, signals.received)


def unique_name(name: str) -> str:
    """Return a job's name that is based on a run's name, and that no other job has."""
    stem = re.sub(r"[^A-Za-z0-9_.-]+", "_", name).strip("_.-")[:_MAX_STEM] or "run"
    return f"{stem}-{os.urandom(4).hex()}"


def submit(
    client: JobClient,
    master: str | None,
    request: Json,
    options: dict[str, Any],
    deadline: Deadline,
    signals: _Signals | None = None,
) -> Submitted:
    """Upload a run's files, and send its request. Raises MesosPyError."""
    job, files, program = request["job"], local_files.files_of(options), deadline.program
    request = request | {key: options[key] for key in QUEUE_OPTIONS if options[key]}
    if git := local_files.origin_of(files, is_here=options["here"]):
        request["git"] = git
    if options["after"]:
        from frameworks.jobs.cli.submissions import targets

        request["after"] = [asdict(each) for each in targets.dependencies(client, options["after"])]

    if options["outputs_from"] is not None:
        from frameworks.jobs.cli.submissions import targets

        parent = targets.source(client, options["outputs_from"])
        request["outputs_from"] = {"number": parent.number, "index": parent.index}

    def post(*, dry_run: bool) -> Json:
        limit = {} if options["timeout_s"] is None else {"cancel_after": deadline.left_s()}
        with _naming_options():
            body = request | limit | {"dry_run": dry_run}
            return dict(client.request("POST", "/submissions", body=body))

    # A dry run rejects a job before a long upload, and finds what the owner of a detached run or a
    # gang should know now. Other runs skip it, because they must start quickly.
    plan: Json = {}
    if files.paths or files.project or options["detach"] or "gang" in job:
        process.resume_gc()
        plan = post(dry_run=True)
    with uploaded(
        files.paths,
        files.exclude,
        master,
        user=job.get("user", request["defaults"]["user"]),
        program=program,
        quiet=options["quiet"],
        durable=True,
        project=files.project,
        outputs=job.get("outputs", ()),
        mounted=targets_in(job.get("mounts", ())),
        secrets=list(secret_sources(job).values()),
    ) as uris:
        if uris:
            job["uris"] = [*job.get("uris", ()), *uris]
        if signals is not None:
            signals.defer()
        try:
            reply = post(dry_run=False)
        except Unavailable, KeyboardInterrupt:
            if client.has_connected:
                say("the run may have been stored; check with `mesos-py job submissions`", program)
            raise
    is_free = not any(options[key] for key in ("after", "outputs_from", "hold", "start_at"))
    must_wait = is_free and plan.get("unplaced", 0) >= job["instances"]
    wait = _without_room(plan, options["time_limit_s"]) if must_wait else ""
    found = (_warnings(each, is_attached="attach" in request) for each in (reply, plan))
    warnings = list(dict.fromkeys(chain(*found)))
    if NUMBER.fullmatch(name := job["name"]):
        warnings.append(f"commands read {name!r} as a number, so call this run {reply['number']}")
    return Submitted(reply["number"], reply["job"], job, files, warnings, wait)


class _Signals:
    """A record of the signals that arrive while a run is submitted.

    A run can only be cancelled by its number. So the first Ctrl-C waits for the master's reply.
    """

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._stack = stack
        self.received: list[signal.Signals] = []

    def defer(self) -> None:
        for number in (each for each in signal.Signals if each.name in _ENDING_SIGNALS):
            if (previous := signal.getsignal(number)) is not signal.SIG_IGN:
                self._stack.callback(signal.signal, number, previous)
                signal.signal(number, self._on_signal)

    def _on_signal(self, number: int, _: object) -> None:
        if self.received and number != getattr(signal, "SIGHUP", None):
            raise KeyboardInterrupt
        self.received.append(signal.Signals(number))


@contextlib.contextmanager
def _naming_options() -> Iterator[None]:
    """Convert an error about a job's field to an error about the option that sets the field."""
    try:
        yield
    except InvalidValue as error:
        if error.field in ("attach", "git"):
            raise Refused("the master is older than this command, so upgrade it first") from None
        if (flag := fields.flag_of(error.field)) == error.field:
            raise
        raise InvalidValue(flag, error.value, error.reason) from None


def _warnings(reply: Json, *, is_attached: bool) -> Iterator[str]:
    """Yield the master's warnings about a job's fields as warnings about the options."""
    about = reply.get("warning_fields", {})
    for text in reply.get("warnings", ()):
        field, colon, rest = text.partition(": ")
        if about.get(text) == "expand_variables":
            if field.startswith("command"):
                yield "only a shell expands variables; to use one, quote COMMAND as one argument"
        elif about.get(text) == "kill_grace":
            yield fields.flag_of("kill_grace") + text.removeprefix("kill_grace")
        # An attached run reports it if the master does forget it.
        elif about.get(text) != "master" or not is_attached:
            yield fields.flag_of(field) + colon + rest


def _announce(submitted: Submitted, options: dict[str, Any]) -> None:
    click.echo(submitted.job)
    for text in submitted.warnings:
        say(f"warning: {text}")
    if terminals.has_data(0):
        say("warning: tasks do not get your stdin; use --upload, or </dev/null")
    if options["quiet"]:
        return
    say(f"submission {(number := submitted.number)}")
    for text in submitted.notes:
        say(text)
    say(f"see `mesos-py job status {number}` and `mesos-py logs -f {number}`")


def _without_room(plan: Json, limit_s: float | None) -> str:
    """Return the message for a job that does not fit on the free resources.

    The message says only that the job "may" start, because the client cannot know whether the
    master will lend it the CPUs of other tasks.
    """
    from mesos_py.model.task_units import is_short

    reason = plan["unplaced_reason"]
    if not plan["lacks_cpus"]:
        return f"waiting: {reason}"
    if is_short(limit_s):
        return f"no room is free ({reason}), but the job may start now by borrowing CPUs"
    return f"waiting: {reason}; --time-limit 10m may start it now, by borrowing CPUs"


def say(text: str, program: str = PROGRAM) -> None:
    """Print a message on stderr."""
    click.echo(f"{program}: {printable(text)}", err=True)
