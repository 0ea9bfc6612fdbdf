"""Translate a new job's default size and request for GPUs to the fields that the queue stores."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from frameworks.common import job_fields
from mesos_py.base.local_hosts import agent_names
from mesos_py.cell.view import CellAgent
from mesos_py.constraints import bounds_of, host_of
from mesos_py.errors import InvalidValue
from mesos_py.resources.default_size import default_size


def resolved(job: dict[str, Any], agents: Collection[CellAgent]) -> dict[str, Any]:
    """Add the default `cpus` and `mem` to a valid job, and replace a model by today's hosts."""
    given, request = job.get("gpus"), job_fields.gpu_request(job)
    bounds = [bound for each in agents for bound in bounds_of(each.info)]
    job = default_size(bounds, "", job.get("cpus"), request) | job | {"gpus": request.number}
    if request.resource != "gpus":
        job["resources"] = job.get("resources", {}) | {request.resource: job.pop("gpus")}
    if request.model:
        named = set(job.get("hosts", ()))
        hosts = {
            each.hostname for each in agents if host_of(each.info).has_gpu_model(request.model)
        }
        job["hosts"] = sorted(h for h in hosts if not named or named.intersection(agent_names(h)))
        if not job["hosts"]:
            raise InvalidValue("gpus", given, "no agent that the job may use has only such GPUs")
    return job
