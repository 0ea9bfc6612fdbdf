"""The requests that carry a job's definition, with its secrets and files.

The modules that read job files and pack archives are imported only for jobs that need them.
"""

from __future__ import annotations

import base64
import contextlib
import os
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from frameworks.jobs.client.connection import Connection
from frameworks.jobs.protocol import Json
from mesos_py.errors import InvalidValue

type JobSource = Mapping[str, Any] | str | os.PathLike[str]


class Request(NamedTuple):
    """The body of a request, with warnings about the job and the path of its job file."""

    body: Json
    warnings: list[str]
    # Paths in the job are relative to this file. If `file` is "-", they are relative to the current
    # directory.
    file: str

    @property
    def has_files(self) -> bool:
        """Whether the job ships local files."""
        return any(map(self.body["job"].get, ("files", "project")))


def request_of(
    job: JobSource,
    secret_env: Mapping[str, str] | None,
    secret_files: Mapping[str, bytes] | None,
    *,
    is_submission: bool,
) -> Request:
    """Read a job and the secrets that it names, and add the given secrets. Raises InvalidValue."""
    env, files = dict(secret_env or {}), secret_files or {}
    local = ("secret_env", "secret_files", "registry_config", "files", "project", "templates")
    if not isinstance(job, Mapping | str | os.PathLike):
        raise InvalidValue("job", job, "must be a dictionary or the path of a job file")
    if isinstance(job, Mapping) and not any(key in job for key in local):
        request = Request({"job": dict(job), "secrets": {"env": {}, "files": {}}}, [], "-")
    else:
        from frameworks.jobs.cli import job_file

        given = {f"secret_env.{name}" for name in env} | {f"secret_files.{k}" for k in files}
        request = Request(*job_file.read_one(job, given, is_submission=is_submission))
    document, secrets = request.body["job"], request.body["secrets"]
    if env:
        document["secret_env"] = list(dict.fromkeys([*document.get("secret_env", ()), *env]))
        secrets["env"] |= env
    if files:
        document["secret_files"] = {path: path for path in files} | document.get("secret_files", {})
        secrets["files"] |= {path: base64.b64encode(data).decode() for path, data in files.items()}
    return request


class DefinitionCalls(Connection):
    """The part of `JobClient` that `apply` and `submit` share."""

    def _default_user(self) -> str:
        return self.identity.defaults.user or _user()

    def _send(self, post: Callable[..., Json], request: Request, *, dry_run: bool = False) -> Json:
        """Upload a job's files, post its definition, and return the reply with all warnings."""
        own, warnings = self.identity.defaults, list(request.warnings)
        body = request.body | {"defaults": {"role": own.role or "*", "user": self._default_user()}}
        if request.has_files:
            from frameworks.jobs.cli.files.shipping import Shipper

            with contextlib.ExitStack() as stack:
                shipper = Shipper(self._master, self._operator, stack, warnings.append)
                reply = shipper.apply(post, body, request.file, dry_run=dry_run)
        else:
            reply = post(**body, dry_run=dry_run)
        return reply | {"warnings": warnings + reply["warnings"]}


def _user() -> str:
    try:
        import pwd

        return pwd.getpwuid(os.geteuid()).pw_name
    except ImportError:
        return os.environ.get("USERNAME", "nobody")  # Windows
    except KeyError:
        return "nobody"
