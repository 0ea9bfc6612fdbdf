"""Job tokens, which let the tasks of a submitted batch job call the API for that job only."""

from __future__ import annotations

from typing import Final

TOKEN_VARIABLE: Final = "MESOS_PY_JOB_TOKEN"
TOKEN_PREFIX: Final = "job-"
# The only gRPC method that accepts a job token.
GRPC_METHOD: Final = "/mesos_py.v1.operator.OperatorService/CallJobs"
# A path below /jobs/v1 that the leader answers itself. Token holders use it to find the leader.
PROBE_PATH: Final = "/credential"


def credential_key(token: str) -> str:
    """Return the registry key of the record that has a job token's job number and owner."""
    import hashlib

    return "jobs/submissions/token/" + hashlib.sha256(token.encode(errors="replace")).hexdigest()


def job_token_in(authorization: str | None) -> str | None:
    """Return the bearer token of an Authorization value, if it has the form of a job token."""
    if not isinstance(authorization, str):
        return None
    scheme, _, value = authorization.strip().partition(" ")
    token = value.strip()
    return token if scheme.lower() == "bearer" and token.startswith(TOKEN_PREFIX) else None
