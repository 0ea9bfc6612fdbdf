"""The token with which a submission's tasks may act on their own submission."""

from __future__ import annotations

import hashlib
from typing import Final

TOKEN_VARIABLE: Final = "MESOS_PY_JOB_TOKEN"
TOKEN_PREFIX: Final = "job-"


def credential_key(token: str) -> str:
    """Return the registry key of a valid token. Its JSON record has `number` and `owner`."""
    return "jobs/submissions/token/" + hashlib.sha256(token.encode(errors="replace")).hexdigest()
