"""Authenticate job tokens, and restrict them to the jobs API."""

from __future__ import annotations

import json

from master.core.state.cluster import Cluster
from master.jobs import rewind
from mesos_py.errors import Unauthenticated, Unavailable
from mesos_py.model.job_credentials import credential_key
from mesos_py.model.job_requests import PREFIX
from mesos_py.security.caller import JOB_TOKEN_LOGIN, Caller, Login
from mesos_py.v1.jobs_pb2 import Request


def login_for(c: Cluster, token: str) -> Login:
    """Authenticate a job token as the job's owner, restricted to that job's submission.

    Raises MesosPyError.
    """
    if (encoded := c.registry.get(credential_key(token))) is None:
        if rewind.hold_reason(c):
            raise Unavailable("job tokens cannot be checked until the registry has been recovered")
        raise Unauthenticated("Authorization: the job token is unknown, or its job has ended")
    record = json.loads(encoded)
    return Login(record["owner"], JOB_TOKEN_LOGIN, scope=record["number"])


def check_path(caller: Caller, request: Request) -> None:
    """Raise Forbidden if a job token is used outside the jobs API.

    The check is needed because the same gRPC method also carries Marathon API requests.
    """
    if caller.login.scope is not None and not request.path.startswith(f"{PREFIX}/"):
        rule = f"a job's credential is valid only below {PREFIX}"
        raise caller.denied("job_credential", f"{request.method} {request.path}", rule)
