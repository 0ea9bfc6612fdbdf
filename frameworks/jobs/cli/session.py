"""The connection and options that the `mesos-py job` commands share."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click

from frameworks.jobs.cli import display, waiting
from frameworks.jobs.cli.connection import connect, has_timeout
from frameworks.jobs.cli.submissions import targets
from frameworks.jobs.protocol import Json, job_path
from mesos_py.base.exit_codes import Exit
from mesos_py.cli.options import DURATION, master_option, open_master, timeout_option
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from frameworks.jobs.cli.files.shipping import Shipper
    from frameworks.jobs.client import JobClient

_Command = Callable[..., int | None]

json_option: Final = click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")


class Session(NamedTuple):
    """A client, and the options that several commands share."""

    client: JobClient
    poller: JobClient
    as_json: bool
    wait: bool
    wait_timeout_s: float | None
    if_version: int | None
    master: str | None
    timeout_s: float
    dry_run: bool = False

    @contextlib.contextmanager
    def shipper(self) -> Iterator[Shipper]:
        from frameworks.jobs.cli.files.shipping import Shipper

        with open_master(self.master, self.timeout_s) as operator, contextlib.ExitStack() as stack:
            yield Shipper(self.master, operator, stack)

    def compare_files(self, *changes: Json) -> bool:
        """Add the changed files to the diffs, and return whether all could be compared."""
        with self.shipper() as shipper:
            return shipper.describe(*changes)

    def path(self, text: str, action: str = "", *, changes: bool = True) -> str:
        """Return the route of an action of the job that a command-line argument names."""
        return job_path(targets.job_name(self.client, text, changes=changes), action)

    def post(self, path: str, **body: object) -> Json:
        body["if_version"] = self.if_version
        if self.dry_run:
            body["dry_run"] = True
        given = {key: value for key, value in body.items() if value is not None}
        return dict(self.client.request("POST", path, body=given))

    def show_effects(self, replies: Iterable[Json]) -> int:
        """Print the master's dry runs, and return the exit code."""
        effects = [line for each in replies for line in each["effects"]]
        if self.as_json:
            display.show_json({"effects": effects})
        else:
            for line in effects:
                display.echo(line)
        return Exit.OK

    def show(self, reply: Json, as_text: Callable[[Json], None]) -> None:
        (display.show_json if self.as_json else as_text)(reply)

    def finish(self, change: Json, action: str = "", goal: waiting.Goal | None = None) -> int:
        """Report a change, wait for it if requested, and return the exit code."""
        if "effects" in change:
            return self.show_effects([change])
        if action and not self.as_json:
            display.show_change(change, action)
        for text in change["warnings"]:
            display.say(f"warning: {text}")
        code = Exit.OK
        if self.wait:
            goal = goal or waiting.goal_of(change)
            code, job = waiting.wait(self.poller, change["name"], goal, self.wait_timeout_s)
            change = change | {"status": job}
        if self.as_json:
            display.show_json(change)
        return code

    def finish_all(self, changes: list[Json]) -> int:
        """Wait for changes in order if requested, and return the exit code of the first failure."""
        code, start_s = Exit.OK, time.monotonic()
        for change in changes if self.wait else ():
            limit_s = self.wait_timeout_s
            if limit_s is not None:
                limit_s = max(0.0, round(limit_s - (time.monotonic() - start_s), 1))
            goal = waiting.goal_of(change)
            code, change["status"] = waiting.wait(self.poller, change["name"], goal, limit_s)
            # Stop at the first failure, because a job that depends on the failed job would wait
            # forever.
            if code != Exit.OK:
                break
        if self.as_json:
            display.show_json({"jobs": changes})
        return code


def with_session(function: _Command) -> _Command:
    """Decorate a command to add --json, --master and --timeout and pass it a session."""

    @json_option
    @master_option
    @timeout_option
    @functools.wraps(function)
    def run(master: str | None, timeout_s: float, as_json: bool, **options: Any) -> int | None:
        limit_s, if_version = options.pop("wait_timeout_s", None), options.pop("if_version", None)
        wait = options.pop("wait", False) or limit_s is not None
        if (dry_run := options.pop("dry_run", False)) and wait:
            raise InvalidValue("--dry-run", True, "cannot be used with --wait")
        if wait and limit_s is None and has_timeout():
            display.say("note: --timeout limits each request; to limit --wait, use --wait-timeout")
        with connect(master, timeout_s) as client, connect(master, timeout_s, polls=True) as poller:
            shared = as_json, wait, limit_s, if_version, master, timeout_s, dry_run
            return function(Session(client, poller, *shared), **options)

    return run


def wait_options(until: str = "the update or run ends") -> Callable[[_Command], _Command]:
    flag = click.option("--wait", is_flag=True, help=f"Wait until {until}.")
    limit = click.option(
        "--wait-timeout",
        "wait_timeout_s",
        type=DURATION,
        help="Like --wait, but exit with code 124 after this time. The job is not affected.",
    )
    return lambda function: flag(limit(function))
