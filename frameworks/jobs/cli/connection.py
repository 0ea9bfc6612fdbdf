"""Connect the `mesos-py job` commands to the jobs API."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from mesos_py.cli import process
from mesos_py.cli.options import naming_the_default

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from frameworks.jobs.client import JobClient


@contextlib.contextmanager
def connect(master: str | None, timeout_s: float, *, polls: bool = False) -> Iterator[JobClient]:
    """Open a `JobClient` that retries its requests during a leader election.

    An explicit --timeout also limits how long the client retries. Set `polls` to disable the
    retries. A polling caller retries by itself, so that it can report an outage and be interrupted.
    """
    from frameworks.jobs.client import JobClient
    from mesos_py.base.backoff import ELECTION_TIMEOUT_S

    # An explicit --timeout limits the retries but does not disable them. Even a healthy job
    # scheduler can ask the client to retry, for example while it loads the agents for a dry run.
    election_s = 0.0 if polls else timeout_s if has_timeout() else ELECTION_TIMEOUT_S
    with (
        contextlib.nullcontext() if polls else naming_the_default(master),
        JobClient(master or None, timeout_s=timeout_s, election_timeout_s=election_s) as client,
    ):
        process.resume_gc()
        yield client


def has_timeout() -> bool:
    """Return whether the time for a request comes from somewhere other than --timeout's default."""
    ctx = click.get_current_context(silent=True)
    return ctx is None or ctx.get_parameter_source("timeout_s") is not ParameterSource.DEFAULT


def complete_name(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Complete a job's name in a shell. Any error produces no candidates."""
    from click.shell_completion import CompletionItem

    from mesos_py.cli.completers import WAIT_S

    try:
        with connect(ctx.params.get("master"), WAIT_S, polls=True) as client:
            jobs = client.request("GET", "/jobs")["jobs"]
    except Exception:
        return []
    return [
        CompletionItem(job["name"], help=f"{job['type']}, {job['state']}")
        for job in jobs
        if job["name"].startswith(incomplete)
    ]
