"""Send changed endpoints to the agents of running tasks, until each agent has answered."""

from __future__ import annotations

import hashlib
import math
from collections import defaultdict
from typing import Final

from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Attempt, Job, Rendering
from frameworks.jobs.core.state.state import MAX_MESSAGE, State
from frameworks.jobs.core.templates import inputs
from mesos_py.base.backoff import next_delay_s
from mesos_py.errors import InvalidValue, shortened
from mesos_py.model import templates
from mesos_py.v1.scheduler_pb2 import Call, Event

FIRST_RETRY_S: Final = 2.0
MAX_RETRY_S: Final = 30.0
# The most endpoint data to send in one scheduling round. More would delay the master's other work.
_ROUND_BYTES: Final = 256 * 1024
_MESSAGE_BYTES: Final = 1024


def send(s: State, job: Job) -> None:
    """Send the current endpoints to the job's running tasks that may not have them yet."""
    for revision, version in {each.revision: each for each in job.versions.values()}.items():
        if all(each.template.is_fixed for each in version.reads):
            continue
        live = (a for a in job.attempts.values() if a.revision == revision and a.confirmed)
        if running := [each for each in live if each.ran and not (each.lost_s or each.dying)]:
            _refresh(s, job, running, inputs.endpoints_for(s, job, version))


def _refresh(s: State, job: Job, running: list[Attempt], endpoints: str) -> None:
    digest = hashlib.blake2b(endpoints.encode(), digest_size=8).hexdigest()
    due: dict[tuple[str, str, str], dict[str, Rendering]] = defaultdict(dict)
    for each in running:
        if (state := each.rendering) is None or state.digest != digest:
            # Endpoints can return to an earlier value. Include the round number in the token, so
            # that a late response to the earlier refresh is ignored.
            token = f"{digest}.{s.round}"
            state = each.rendering = Rendering(digest, token, state.problem if state else "")
        if len(endpoints) > templates.MAX_ENDPOINT_BYTES:
            state.problem = inputs.TOO_LARGE
        elif state.due_s <= s.now_s:
            due[each.framework_id, each.agent_id, state.token][each.task_id] = state
        elif state.due_s < math.inf:
            s.wake(job, state.due_s)
    most = max(1, _ROUND_BYTES // (len(endpoints) + _MESSAGE_BYTES))
    if len(due) > most:
        s.wake(job)
    for (framework_id, agent_id, token), states in list(due.items())[:most]:
        message = Call.Message(
            data=templates.encode(templates.Refresh(token, [*states], endpoints))
        )
        message.agent_id.value, message.executor_id.value = agent_id, templates.EXECUTOR_ID
        link = s.frameworks[framework_id].link
        assert link is not None  # The attempts are confirmed.
        link.session.message(message)
        for state in states.values():
            state.pause_s = next_delay_s(state.pause_s, MAX_RETRY_S, first_s=FIRST_RETRY_S)
            state.due_s = s.now_s + state.pause_s
            s.wake(job, state.due_s)


def on_message(s: State, framework: Framework, message: Event.Message) -> None:
    """Apply an agent's rendering results. Failures are retried, because they may be temporary."""
    try:
        results = templates.decode_results(message.data)
    except InvalidValue:
        return
    for task_id, result in results.items():
        if (job := framework.tasks.get(task_id)) is None:
            continue
        attempt = job.attempts[task_id]
        state = attempt.rendering
        if state is None or (state.token, attempt.agent_id) != (
            result.token,
            message.agent_id.value,
        ):
            continue
        state.problem = shortened(result.problem, MAX_MESSAGE)
        if not state.problem:
            state.due_s = math.inf
        if attempt.outdated != result.outdated:
            attempt.outdated = result.outdated
            s.save(job, attempt)
            s.journal.seal()
            s.wake(job)


def describe_problems(job: Job) -> str:
    """Return a warning about running tasks whose templates are not up to date, or ""."""
    if not any(each.template_jobs for each in job.versions.values()):
        return ""
    found = [(a.index, a.rendering.problem) for a in job.attempts.values() if a.rendering]
    if not (found := [each for each in found if each[1]]):
        return ""
    index, problem = min(found)
    return f"instance {index}{f' and {len(found) - 1} more' * (len(found) > 1)}: {problem}"
