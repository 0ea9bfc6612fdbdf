"""The `mesos-py mapreduce resume` command, which continues jobs after their tracker stops."""

from __future__ import annotations

import time

import click

from mesos_py.cli.options import master_option, naming_the_default
from mesos_py.security.defaults import default_master, default_role


@click.command(short_help="Resume a job whose tracker has stopped.")
@click.option(
    "--state", metavar="URL", required=True, help="State directory of the stopped tracker."
)
@master_option
@click.option(
    "--role",
    default=default_role,
    help="Role that the job ran under.  [default: the identity's, or *]",
)
@click.option("--quiet", is_flag=True, help="Print only warnings and failures.")
@click.argument("job", required=False)
def command(state: str, master: str | None, role: str, quiet: bool, job: str | None) -> int:
    """Resume JOB from the --state of a stopped tracker and wait for it to finish.

    Without JOB, resume all unfinished jobs. Completed tasks are not rerun, and running tasks are
    adopted. Exit codes are the same as for `run`.
    """
    from frameworks.mapreduce import api
    from frameworks.mapreduce.cli.display import choose_display
    from frameworks.mapreduce.client import Target
    from frameworks.mapreduce.client.base import has_ended
    from frameworks.mapreduce.client.embedded import EmbeddedClient, check_master
    from frameworks.mapreduce.client.watch import interrupts, watch
    from frameworks.mapreduce.tracker.state.directory import is_temporary_state
    from mesos_py.errors import NotFound
    from mesos_py.telemetry import logs

    logs.setup("error")
    where = master or default_master()
    target = Target(master=where, state=state, role=role)
    with naming_the_default(master):
        check_master(where)
    with (
        interrupts() as signals,
        EmbeddedClient(target, state, temporary=is_temporary_state(state)) as client,
    ):
        views = [client.view(job)] if job else [v for v in client.views() if not has_ended(v)]
        if not views:
            raise NotFound("job", job or "", "the state directory has no unfinished jobs")
        ends = []
        for view in views:
            end = watch(
                api.Known(client, view.job_id),
                choose_display(quiet=quiet, now_s=time.time),
                signals,
            )
            ends.append(end)
            if signals.numbers:
                return 128 + signals.numbers[0]
    return 0 if all(end is not None and end.state == "succeeded" for end in ends) else 1
