"""Find the uses of `env.NAME` in a job's templates for which a task would have no variable."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from frameworks.jobs.core.spec import expansion, templates
from frameworks.jobs.core.spec.task import TaskSpec
from mesos_py.base.spelling import did_you_mean
from mesos_py.errors import InvalidValue

# The prefixes of the variables that depend on the agent, its devices or the run.
_PROVIDED: Final = (
    *("MESOS_AGENT_ID", "MESOS_ALLOCATION_ROLE", "MESOS_CONTAINER_ID", "MESOS_DIRECTORY"),
    *("MESOS_EXECUTOR_ID", "MESOS_FRAMEWORK_ID", "MESOS_PORTS", "MESOS_SANDBOX", "MESOS_SLAVE_ID"),
    *("MESOS_TASK_", "MESOS_PY_AGENT_PYTHON", "MESOS_PY_DEVICES_", "MESOS_PY_FILES_URL"),
    *("MESOS_PY_KEEP_PATH", "MESOS_PY_SCHEDULED_TIME", "CUDA_", "NVIDIA_"),
    *("VIRTUAL_ENV", "JUPYTER_PATH"),
)
# The job fields with which a task gets further variables that are not known in advance.
_OPEN_ENDED: Final = ("compat_env", "gang", "gpus", "resources")


def check(job: Mapping[str, Any], task: TaskSpec) -> Iterator[str]:
    """Raise InvalidValue for a variable that must fail, and yield a warning for one that may."""
    known = {*expansion.names(job, task), *task.env, *task.secret_env}
    known.update(() if "image" in job else ["PATH"])
    # `job start --env` adds variables to a batch job.
    is_complete = job["type"] != "batch" and not any(map(job.get, _OPEN_ENDED))
    for position, named in enumerate(templates.analyze(job, task.templates)):
        for table, name, line in dict.fromkeys(named.keys):
            if table != "env" or name in known or name.startswith(_PROVIDED):
                continue
            reason = f"line {line}: the job's env lacks {name!r}{did_you_mean(name, known)}"
            error = InvalidValue(f"templates[{position}]", task.templates[position].name, reason)
            if is_complete and name in named.always_read:
                raise error
            yield error.message
