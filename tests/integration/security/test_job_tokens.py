"""The token of a submission, on a master with security."""

import json
from typing import NamedTuple

import pytest

from frameworks.jobs.client.connection import Connection
from mesos_py.errors import Forbidden, NotFound, Unauthenticated
from mesos_py.operator import OperatorClient
from mesos_py.security.authorization import grants
from mesos_py.v1.jobs_pb2 import Request
from mesos_py.v1.operator_pb2 import Call
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

SCRIPT = (
    "trap 'touch signalled' USR1; echo $MESOS_PY_JOB_TOKEN > new; mv new token; "
    "sleep 600 & while :; do wait; done"
)


class Job(NamedTuple):
    number: int
    authorization: str
    directory: object


@pytest.fixture(scope="module", params=["lean", pytest.param("grpc", marks=pytest.mark.extended)])
def cluster(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("tokens")
    cluster = SecureCluster(directory, front=request.param)
    cluster.authority.issue_certificate("ann")
    cluster.authority.grant("ann", grants.user_grants("ann", ["*"], [directory.owner()]))
    with cluster:
        cluster.start_agent("127.0.0.1")
        yield cluster


def ask(cluster, identity, *call, **options):
    with Connection(cluster.address, identity, timeout_s=LIMIT_S) as connection:
        return connection.request(*call, **options)


def submit(cluster, directory):
    job = {"command": f"cd {directory}; {SCRIPT}", "user": directory.owner(), "cpus": 0.1}
    ann, body = cluster.identity("ann"), {"job": job, "credential": True}
    number = ask(cluster, ann, "POST", "/submissions", body=body)["number"]
    until((directory / "token").exists, LIMIT_S)
    until(lambda: states(cluster, ann, number) == ["running"], LIMIT_S)
    return Job(number, f"Bearer {(directory / 'token').read_text().strip()}", directory)


def states(cluster, identity, number):
    found = ask(cluster, identity, "GET", "/submissions", {"number": str(number)})["submissions"]
    return [record["state"] for each in found for record in each["records"]]


def holder(cluster, job):
    """Return the token with a certificate, whose rights must not count."""
    return cluster.identity("admin").with_authorization(job.authorization)


def https(cluster, job, path, body=None):
    identity = cluster.anonymous().with_authorization(job.authorization)
    return request(identity, cluster.http_port, path, body)


@pytest.fixture(scope="module")
def job(cluster, tmp_path_factory):
    # This request is the first, so the scheduler has not started yet.
    assert ask(cluster, cluster.identity("ann"), "GET", "/submissions")["submissions"] == []
    return submit(cluster, tmp_path_factory.mktemp("job"))


def test_token_alone_signals_its_job_and_is_audited(cluster, job):
    path = f"/jobs/v1/submissions/{job.number}:signal"

    status, reply = https(cluster, job, path, {"signal": "usr1"})

    assert (status, json.loads(reply)) == (200, {"count": 1, "signal": "SIGUSR1"})
    until((job.directory / "signalled").exists, LIMIT_S)
    cluster.audit(outcome="allowed", principal="ann", login="job-token", scope=job.number)


def test_token_reaches_no_other_job_and_is_void_after_its_own(cluster, job, tmp_path):
    own = submit(cluster, tmp_path)
    for call in [
        ("POST", f"/submissions/{job.number}:cancel"),
        ("GET", "/submissions", {"number": str(job.number)}),
        ("POST", "/submissions"),
        ("GET", "/submissions"),
        ("GET", "/jobs"),
    ]:
        with pytest.raises(Forbidden):
            ask(cluster, holder(cluster, own), *call)

    ask(cluster, holder(cluster, own), "POST", f"/submissions/{own.number}:cancel")

    until(lambda: https(cluster, own, "/jobs/v1/credential")[0] == 401, LIMIT_S)
    assert states(cluster, holder(cluster, job), job.number) == ["running"]


def test_other_tenant_cannot_see_or_cancel_a_submission(cluster, job):
    assert states(cluster, cluster.identity("bob"), job.number) == []
    with pytest.raises(NotFound):
        ask(cluster, cluster.identity("bob"), "POST", f"/submissions/{job.number}:cancel")


def test_other_apis_reject_the_token(cluster, job):
    for path in ("/v2/apps", "/state", "/metrics/snapshot", "/ui/api/runs"):
        assert https(cluster, job, path)[0] == 401, path
    for path in ("/api/v1", "/api/v1/scheduler"):
        assert https(cluster, job, path, {})[0] == 401, path
    identity = holder(cluster, job)
    with OperatorClient(cluster.address, identity=identity, timeout_s=LIMIT_S) as operator:
        with pytest.raises(Unauthenticated):
            operator.execute(Call(type=Call.GET_TASKS))
        with pytest.raises(Forbidden):
            operator.call_jobs(Request(method="GET", path="/v2/apps"))
