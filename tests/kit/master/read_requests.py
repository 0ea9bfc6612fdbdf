"""Every read-only request of a master, derived from the tables that route requests.

A new operator call, HTTP route, console page or job route is included without a change here. If it
needs a parameter that no other request has, add that parameter to the functions below.
"""

import re
from typing import NamedTuple

from frameworks.jobs.core.api.routes import READ_PATHS
from master.api.operator.call_table import CALLS
from mesos_py.model.run_tasks import EFFECTS_PATH
from mesos_py.model.work_names import RESOLVE_PATH
from mesos_py.v1 import operator_pb2 as op

_STRICT_POLICY = {
    "weight": 3,
    "guarantees": {"cpus": {"value": 1}},
    "user_limits": {"cpus": {"value": 1}},
    "user_jobs": 1,
    "max_time_limit": 60,
    "max_gpu_idle": 60,
}


class Subjects(NamedTuple):
    """The names that one round of requests asks about. Each may have ceased to exist."""

    framework: str
    task: str
    agent: str
    role: str
    job: str
    version: str
    version_time: str
    submission: str
    plan_text: str


def operator_calls(subjects):
    """Yield each read-only call without a payload, and once for each kind of subject."""
    framework = {"framework_id": {"value": subjects.framework}}
    payloads = (
        framework,
        framework | {"task_id": {"value": subjects.task}},
        {"agent_id": {"value": subjects.agent}},
        {"role": subjects.role},
        {"teardown": framework},
        {"kill_task": framework | {"task_id": {"value": subjects.task}}},
        {"text": subjects.plan_text, "dry_run": True},
        {"changes": [{"role": subjects.role, "policy": _STRICT_POLICY}], "force": True},
    )
    for kind, spec in CALLS.items():
        if spec.mutates or spec.audited or spec.handler is None:
            continue
        yield op.Call(type=kind)
        field = op.Call.DESCRIPTOR.fields_by_name.get(op.Call.Type.Name(kind).lower())
        members = field.message_type.fields_by_name if field else {}
        for payload in payloads:
            if all(name in members for name in payload):
                given = {name: _as_field(members[name], each) for name, each in payload.items()}
                yield op.Call(type=kind, **{field.name: given})


def _as_field(field, value):
    """Unwrap an ID for the calls that take it as a plain string."""
    return value["value"] if isinstance(value, dict) and not field.message_type else value


def console_query(page, subjects):
    """Return the parameters of a console page. A page ignores those that it does not know."""
    query = {
        "id": subjects._asdict().get(page.partition("-")[0], ""),
        "framework": subjects.framework,
        "task": subjects.task,
        "path": "stdout",
        "number": subjects.submission,
        "version": subjects.version,
    }
    return query | ({"name": subjects.job} if page.startswith("job") else {})


def job_reads(subjects):
    """Yield the route, path and query of each read of the jobs API."""
    queries = {
        RESOLVE_PATH: {"name": subjects.job},
        "/submissions/tasks": {"number": subjects.submission, "explain": ""},
        "/submissions/details": {"number": subjects.submission},
        EFFECTS_PATH: {"framework": subjects.framework},
        "/submissions/record": {"number": subjects.submission},
    }
    for route in READ_PATHS:
        yield route, route.format(name=subjects.job), queries.get(route, {})


def marathon_reads(adapter, subjects):
    """Yield the route and path of each read of the Marathon API."""
    for route, methods in adapter._routes.items():
        if "GET" in methods:
            last = subjects.task if "/tasks/" in route else subjects.version_time
            path = route.replace("(.+)", subjects.job).replace("([^/]+)", last)
            yield route, re.sub(r"\(\?:.*", "", path)
