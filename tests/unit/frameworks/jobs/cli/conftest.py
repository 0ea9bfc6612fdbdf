"""Fixtures that run commands against a job scheduler in this process, without a master."""

import json
import secrets

import pytest

from frameworks.jobs.cli import waiting
from frameworks.jobs.client import JobClient
from frameworks.jobs.core import api
from frameworks.jobs.core.api import dry_run
from frameworks.jobs.core.scheduler import JobScheduler
from mesos_py.base.clock import SystemClock
from mesos_py.cli import work
from mesos_py.security.caller import UNRESTRICTED, Policy
from tests.unit.mesos_py.cli.conftest import cli, plain_environment  # noqa: F401


@pytest.fixture(autouse=True)
def scheduler(monkeypatch, tmp_path):
    made = JobScheduler(
        {}, policy=Policy(), clock=SystemClock(), new_id=lambda: secrets.token_hex(4)
    )

    def request(_, method, path, query=None, body=None):
        reply = api.handle(
            made, UNRESTRICTED, method, path, query or {}, json.loads(json.dumps(body))
        )
        made.step()
        return json.loads(json.dumps(reply))

    monkeypatch.setattr(JobClient, "request", request)
    monkeypatch.setattr(work, "request", request)
    monkeypatch.setattr(waiting, "_FIRST_PAUSE_S", 0)
    monkeypatch.setattr(dry_run, "unplaced", lambda *_: dry_run.Unplaced())
    monkeypatch.chdir(tmp_path)
    return made


@pytest.fixture
def apply(cli, tmp_path):  # noqa: F811
    """Return a function that applies the job `a` with further fields and options."""

    def run(fields="", *options, kind="service"):
        (tmp_path / "jobs").mkdir(exist_ok=True)
        (tmp_path / "jobs/a.toml").write_text(f"name='a'\ntype='{kind}'\ncommand='true'\n{fields}")
        return cli("job", "apply", "jobs/a.toml", *options)

    return run
