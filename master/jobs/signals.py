"""Signal a submitted job's tasks, once the job scheduler has authorized and listed them."""

from __future__ import annotations

from typing import Any, Final

from master.core.state.cluster import Cluster
from master.core.tasks import kills
from mesos_py.errors import Conflict, MesosPyError, Unavailable
from mesos_py.model.job_calls import error_content
from mesos_py.model.job_requests import PREFIX, content_of, error_response, json_response
from mesos_py.model.task_states import is_terminal
from mesos_py.v1.jobs_pb2 import Request, Response

_MAX_NAMED_TASKS: Final = 20


def is_granted(request: Request, response: Response) -> bool:
    """Return whether the job scheduler has approved a request to signal a job's tasks."""
    path = request.path
    is_signal = path.startswith(f"{PREFIX}/submissions") and path.endswith(":signal")
    return is_signal and response.status == 200


def send(c: Cluster, response: Response) -> Response:
    """Signal the tasks that the scheduler's reply lists, and return the reply for the client."""
    reply = content_of(response)
    if "results" in reply:
        results = (each if "error" in each else _send_all(c, each) for each in reply["results"])
        listed = [e if isinstance(e, dict) else {"error": error_content(e)} for e in results]
        return json_response({"results": listed})
    result = _send_all(c, reply)
    return json_response(result) if isinstance(result, dict) else error_response(result)


def _send_all(c: Cluster, reply: dict[str, Any]) -> dict[str, Any] | MesosPyError:
    """Signal the tasks of one submission, and return the result for the client."""
    sent, errors = 0, []
    for framework_id, task_id in reply.pop("tasks", ()):
        try:
            sent += _send_one(c, framework_id, task_id, reply["signal"])
        except MesosPyError as error:
            errors.append(error)
    if errors:
        return _failure(reply["signal"], sent, errors)
    return reply | {"count": min(reply["count"], sent)}


def _send_one(c: Cluster, framework_id: str, task_id: str, name: str) -> bool:
    """Signal a task, or return False if the task has just ended. Raises MesosPyError."""
    framework = c.frameworks.get(framework_id)
    if framework is None or (task := framework.tasks.get(task_id)) is None:
        raise Unavailable(f"task {task_id!r}: its agent is not registered")
    if is_terminal(task.state):
        return False
    kills.send_signal(c, task, name)
    return True


def _failure(name: str, sent: int, errors: list[MesosPyError]) -> MesosPyError:
    reasons = [each.message for each in errors[:_MAX_NAMED_TASKS]]
    if unnamed := len(errors) - len(reasons):
        reasons.append(f"and {unnamed} more")
    text = f"{name} was sent to {sent} of {sent + len(errors)} tasks: {'; '.join(reasons)}"
    # Clients retry after Unavailable. Use that error only if no signal was sent, so that no task is
    # signalled twice.
    may_repeat = not sent and all(isinstance(each, Unavailable) for each in errors)
    return Unavailable(text) if may_repeat else Conflict(text)
