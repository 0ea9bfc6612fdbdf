"""The body of `mesos-py flow submit`: send a job to the queue and wait for it."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any, Final

import click

from frameworks.flow.cli.documents import document_of
from frameworks.flow.service.client import QueueClient
from mesos_py.errors import Unavailable

POLL_S: Final = 0.25


def submit_job(state_dir: Path, options: dict[str, Any], *, wait: bool) -> int:
    """Submit the job that the options describe. With `wait`, return its exit code."""
    document, client = document_of(options), QueueClient(state_dir)
    with document.naming_options():
        accepted = client.submit(document.fields)
    for warning in accepted["warnings"]:
        click.echo(f"mesos-py flow submit: warning: {warning}", err=True)
    click.echo(accepted["job"])
    return _wait(client, accepted["job"]) if wait else 0


def _wait(client: QueueClient, job_id: str) -> int:
    reachable = True
    while True:
        try:
            job, reachable = client.job(job_id), True
        except Unavailable as error:
            if reachable:
                click.echo(f"mesos-py flow submit: {error.message}; still waiting", err=True)
            reachable = False
        else:
            if job["exit_code"] is not None:
                break
        time.sleep(POLL_S)
    if job["exit_code"]:
        counts = (
            f"{job['failed'] + job.get('killed', 0)} of {job['instances']} tasks did not finish"
        )
        hint = f"see `mesos-py flow status {job_id}`"
        click.echo(f"mesos-py flow submit: {job['state']}: {counts}; {hint}", err=True)
    return int(job["exit_code"])
