"""The environment variables that programs written for Marathon or Chronos expect."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final

from frameworks.jobs.core.state.records import Attempt, Run, Version

_NOT_IN_NAMES: Final = re.compile(r"[^A-Za-z0-9_]+")
# Marathon sets no environment variable for a label that is longer than this.
_MAX_LABEL: Final = 511


def timestamp(wall_s: float) -> str:
    """Format a time as Marathon does in timestamps and version names."""
    return datetime.fromtimestamp(wall_s, UTC).isoformat(timespec="milliseconds")[:-6] + "Z"


def variables(version: Version, run: Run | None, attempt: Attempt) -> dict[str, str]:
    """Return the environment variables that the job's `compat_env` selects."""
    if (system := version.spec.task.compat_env) is None:
        return {}
    return _marathon(version, attempt) if system == "marathon" else _chronos(version, run, attempt)


def _marathon(version: Version, attempt: Attempt) -> dict[str, str]:
    spec = version.spec
    labels = {_name(k): v for k, v in spec.labels.items() if max(len(k), len(v)) <= _MAX_LABEL}
    app = {
        "ID": f"/{spec.name}",
        "VERSION": timestamp(version.time_s),
        **{f"RESOURCE_{key.upper()}": _amount(version, key) for key in ("cpus", "mem", "disk")},
        "RESOURCE_GPUS": _amount(version, "gpus").removesuffix(".0"),
        "LABELS": " ".join(labels),
        **{f"LABEL_{key}": value for key, value in labels.items()},
    }
    if "image" in version.document:
        app["DOCKER_IMAGE"] = version.document["image"]
    env = {f"MARATHON_APP_{key}": value for key, value in app.items()}
    for port, service, number in zip(
        spec.task.ports, version.service_ports, attempt.ports, strict=True
    ):
        declared = (port.container or number) if spec.task.bridged else service
        env[f"PORT_{_name(port.name)}"] = env[f"PORT_{declared}"] = str(number)
    return env


def _chronos(version: Version, run: Run | None, attempt: Attempt) -> dict[str, str]:
    due_s = attempt.start_s if run is None else run.scheduled_s or run.start_s
    retries = run.restarts if run is not None and version.spec.task.gang else attempt.failures
    return {
        "mesos_task_id": attempt.task_id,
        "CHRONOS_JOB_NAME": version.spec.name,
        "CHRONOS_JOB_OWNER": "",
        "CHRONOS_JOB_RUN_TIME": str(round(due_s * 1000)),
        "CHRONOS_JOB_RUN_ATTEMPT": str(retries),
        "CHRONOS_RESOURCE_CPU": _amount(version, "cpus"),
        "CHRONOS_RESOURCE_MEM": _amount(version, "mem"),
        "CHRONOS_RESOURCE_DISK": _amount(version, "disk"),
    }


def _name(text: str) -> str:
    return _NOT_IN_NAMES.sub("_", text).upper()


def _amount(version: Version, resource: str) -> str:
    return str(version.spec.task.size.scalars.get(resource, 0) / 1000)
