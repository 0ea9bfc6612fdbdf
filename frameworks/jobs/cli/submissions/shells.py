"""The submissions of `mesos-py shell`: create one, wait for it to start, and attach to it."""

from __future__ import annotations

import contextlib
from typing import Any, Final

import click

from frameworks.jobs.cli.connection import connect
from frameworks.jobs.cli.run import fields, submitting
from frameworks.jobs.cli.submissions import targets
from frameworks.jobs.client import JobClient, Record
from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.cli.deadline import Deadline
from mesos_py.cli.options import open_master
from mesos_py.cli.output import printable
from mesos_py.errors import Conflict, MesosPyError

PROGRAM: Final = "mesos-py shell"
_TIMEOUT_S: Final = 10.0
# A rerun would hold resources for an empty shell, and lent CPUs would make the shell sluggish.
_FIELDS: Final = {"terminal": True, "interactive": True, "rerun": False, "pausable": False}


def open_shell(master: str | None, work: str | None, options: dict[str, Any]) -> int:
    """Attach to the shell `work`, or to a new shell with the options of `run`.

    Returns the exit code of the command. Raises MesosPyError.
    """
    with connect(master, _TIMEOUT_S) as client:
        if work is not None:
            return _return_to(master, client, work)
        number = _create(master, client, options)
        if options["detach"]:
            click.echo(number)
            return Exit.OK
        try:
            record = _wait_for_start(client, number, 0)
        except KeyboardInterrupt:
            client.cancel(number)
            _say(f"cancelled shell {number}")
            raise
        return _attach(master, client, number, record, is_new=True)


def _create(master: str | None, client: JobClient, options: dict[str, Any]) -> int:
    request = fields.request_of(options)
    job = request["job"]
    # A shell is the person's own, even in an image that has another USER.
    job |= _FIELDS | {"user": job.get("user", request["defaults"]["user"])}
    if options["image"]:
        # An image's ENTRYPOINT need not run its arguments.
        job.setdefault("docker", {}).setdefault("parameters", []).append("entrypoint=")
    request["job_name"] = submitting.unique_name(job["name"])
    submitted = submitting.submit(client, master, request, options, Deadline(None, PROGRAM))
    for text in submitted.warnings:
        _say(f"warning: {text}")
    for text in submitted.notes if options["detach"] else ():
        _say(text)
    own = client.submission(submitted.number, records=False)
    alike = client.submissions(name=own.name, user=own.user, active=True, records=False)
    if others := [str(each.number) for each in alike.submissions if each.number != own.number]:
        _say(f"note: {own.name!r} now means {own.number}; you still have {', '.join(others)}")
    return own.number


def _return_to(master: str | None, client: JobClient, work: str) -> int:
    found, index = targets.find(client, work, "NAME", live=True, changes=True)
    if index is None and found.count > 1:
        raise Conflict(f"{work!r} has {found.count} indices; choose one, as in {found.number}_0")
    record = _wait_for_start(client, found.number, index or 0)
    if record.end_time is not None:
        why = f"{_ending(record)}; see its output with `mesos-py logs {work}`"
        raise Conflict(f"shell {found.number} {why}")
    return _attach(master, client, found.number, record, is_new=False)


def _wait_for_start(client: JobClient, number: int, index: int) -> Record:
    said = ""
    for found in client.watch([number], records=True):
        record = found.records[index]
        if record.state != "pending":
            break
        if (reason := record.message or found.message) not in (said, ""):
            _say(f"shell {number} is waiting: {(said := reason)}")
    return record


def _attach(
    master: str | None, client: JobClient, number: int, record: Record, *, is_new: bool
) -> int:
    from mesos_py.cli.access.attachment import attach

    def warning() -> str:
        # A running shell has a message only if something is amiss, such as idle GPUs or a drain.
        with connect(master, _TIMEOUT_S, polls=True) as own:
            current = own.submission(number).records[record.index]
        return current.message if current.state == "running" else ""

    name = f"{number}_{record.index}" if record.index else str(number)
    results = ""
    if record.task_id is not None:
        try:
            with open_master(master, _TIMEOUT_S) as operator:
                has_ended = attach(operator, record.task_id, name, is_new=is_new, warning=warning)
        except MesosPyError:
            if is_new:
                _say(f"shell {name} was created; end it with `mesos-py job cancel {name}`")
            raise
        if not has_ended:
            _say(f"shell {name} keeps running; return with `mesos-py shell {name}`")
            return Exit.OK
        with contextlib.suppress(TimeoutError, MesosPyError):
            task_id = record.task_id
            for found in client.watch([number], records=True, timeout_s=_TIMEOUT_S):
                record = found.records[record.index]
                if record.end_time is not None or record.task_id != task_id:
                    results = found.results
                    break
    _say(f"shell {name} {_ending(record)}")
    if results:
        _say(f"shell {name} {results}")
    if record.cause == "timeout":
        return Exit.TIMED_OUT
    if record.cause in ("lost", "preempted"):
        return Exit.NOT_RUN
    if record.signal is not None:
        return of_signal(record.signal)
    return Exit.NOT_RUN if record.exit_code is None else record.exit_code


def _ending(record: Record) -> str:
    if record.cause == "timeout":
        return "has reached its time limit"
    if record.state == "cancelled":
        return "was cancelled"
    is_plain = record.state == "succeeded" or record.cause == "exit" or not record.message
    return "has ended" if is_plain else f"has ended: {record.message}"


def _say(text: str) -> None:
    click.echo(f"{PROGRAM}: {printable(text)}", err=True)
