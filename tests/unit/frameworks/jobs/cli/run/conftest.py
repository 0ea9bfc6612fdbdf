"""Fixtures that send the request of a `mesos-py run` command line to a simulated cluster."""

import json
import shlex

import pytest

from frameworks.jobs.cli.run import attached, fields
from frameworks.jobs.client import JobClient
from tests.kit.job_world.following import Follower
from tests.kit.job_world.submissions import SubmissionWorld


@pytest.fixture
def world():
    """Return a cluster of two hosts with four CPUs each."""
    return SubmissionWorld(2, 4)


@pytest.fixture(autouse=True)
def scheduler(world, monkeypatch, tmp_path):
    """Replace the parent folder's scheduler, which has no agents."""

    def request(_, method, path, query=None, body=None):
        return world.request(method, path, json.loads(json.dumps(body)), **(query or {}))

    monkeypatch.setattr(JobClient, "request", request)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def followers(world, monkeypatch):
    """Return the list of the attached runs. The test follows them in virtual time."""
    found = []

    def follow(_, submitted, options, *__):
        job, is_together = submitted.fields, fields.is_together(options)
        arguments = submitted.number, job["name"], job["instances"]
        found.append(Follower(world, *arguments, is_together=is_together))
        found[-1].submitted = submitted
        return 0

    monkeypatch.setattr(attached, "follow", follow)
    return found


@pytest.fixture
def run(cli, followers):
    """Return a function that submits an attached run, and returns its `Follower`."""

    def submit(line):
        ended = cli("run", *shlex.split(line))
        assert ended.code == 0, ended.err
        return followers[-1]

    return submit


@pytest.fixture
def task(run):
    """Return a function that submits a run, and returns the TaskInfo of its first task."""
    return lambda line: run(line).running()[0].info


@pytest.fixture
def refusal(cli, world, followers):
    """Return a function that checks that a command line is refused, and returns the error."""

    def submit(line):
        ended = cli("run", *shlex.split(line))
        assert (ended.code, world.listed(), followers) == (2, [], []), ended.err
        return ended.err.partition("error: ")[2]

    return submit
