"""Service discovery: the addresses of ready instances.

A listing's revision is a hash of the listed jobs' endpoints, so it reveals nothing about changes to
other tenants' jobs.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from typing import Any, Final

from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.store import encode

_META: Final = "__meta_mesos_py_"
_NOT_IN_LABELS: Final = re.compile(r"[^A-Za-z0-9_]")


def listing(jobs: Iterable[Job], port: str | None) -> dict[str, Any]:
    """Return the jobs' ready endpoints and the listing's revision. `port` filters by port name."""
    revision, found = hashlib.blake2b(digest_size=8), []
    for job in jobs:
        digest, own = _endpoints(job)
        if own := own if port is None else [each for each in own if each["name"] == port]:
            revision.update(digest)
            found += own
    return {"revision": revision.hexdigest(), "endpoints": found}


def targets(jobs: Iterable[Job], port: str | None) -> list[dict[str, Any]]:
    """Return the jobs' ready endpoints in the format of Prometheus's HTTP service discovery."""
    return [_target(job, each) for job in jobs for each in listing([job], port)["endpoints"]]


def _target(job: Job, endpoint: dict[str, Any]) -> dict[str, Any]:
    labels = {"job": job.name, "index": str(endpoint["index"]), "port_name": endpoint["name"]}
    for key, value in {**job.spec.labels, **endpoint["labels"]}.items():
        labels[f"label_{_NOT_IN_LABELS.sub('_', key)}"] = value
    host = f"[{endpoint['host']}]" if ":" in endpoint["host"] else endpoint["host"]
    return {
        "targets": [f"{host}:{endpoint['port']}"],
        "labels": {_META + key: value for key, value in labels.items()},
    }


def _endpoints(job: Job) -> tuple[bytes, list[dict[str, Any]]]:
    if job.endpoints is None:
        served = job.attempts.values() if job.type != BATCH else ()
        ready = (each for each in served if each.ports and each.ready)
        found = [
            {
                "job": job.name,
                "index": attempt.index,
                "task_id": attempt.task_id,
                "version": job.version_of(attempt).number,
                "host": attempt.host,
                "port": number,
                "name": port.name,
                "protocol": port.protocol,
                "service": port.service or None,
                "labels": port.labels,
            }
            for attempt in sorted(ready, key=lambda each: (each.index, each.task_id))
            for port, number in zip(
                job.version_of(attempt).spec.task.ports, attempt.ports, strict=True
            )
            # A task that was adopted after a registry restore may run a version without this port.
            # The port number is then 0.
            if number
        ]
        job.endpoints = hashlib.blake2b(encode(found), digest_size=16).digest(), found
    return job.endpoints
