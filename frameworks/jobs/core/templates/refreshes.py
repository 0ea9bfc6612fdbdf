"""Send changed endpoints and templates to running tasks' agents, until each agent has answered."""

from __future__ import annotations

import hashlib
import math
from collections import defaultdict
from typing import Final

from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Attempt, Job, Preparation, Rendering
from frameworks.jobs.core.state.state import MAX_MESSAGE, State
from frameworks.jobs.core.templates import inputs
from mesos_py.base.backoff import next_delay_s
from mesos_py.errors import InvalidValue, shortened
from mesos_py.model import successors, templates
from mesos_py.v1.scheduler_pb2 import Call, Event

FIRST_RETRY_S: Final = 2.0
MAX_RETRY_S: Final = 30.0
# The most endpoint data to send in one scheduling round. More would delay the master's other work.
_ROUND_BYTES: Final = 256 * 1024
_MESSAGE_BYTES: Final = 1024


def send(s: State, job: Job) -> None:
    """Send the current endpoints to the job's running tasks that may not have them yet."""
    for revision, version in {each.revision: each for each in job.versions.values()}.items():
        if not version.template_jobs:
            continue
        follows = not all(each.template.is_fixed for each in version.reads)
        live = (a for a in job.attempts.values() if a.revision == revision and a.confirmed)
        running = [each for each in live if each.ran and not (each.lost_s or each.dying)]
        if edited := [each for each in running if each.is_reloading]:
            texts = [each.text for each in version.spec.task.templates]
            _refresh(s, job, edited, inputs.endpoints_for(s, job, version), texts)
        if others := [a for a in running if (follows or a.rendering) and not a.is_reloading]:
            _refresh(s, job, others, inputs.endpoints_for(s, job, version), [])


def _refresh(s: State, job: Job, running: list[Attempt], endpoints: str, texts: list[str]) -> None:
    digest = hashlib.blake2b(endpoints.encode(), digest_size=8).hexdigest()
    due: dict[tuple[str, str, str], dict[str, Rendering]] = defaultdict(dict)
    for each in running:
        if (state := each.rendering) is None or state.digest != digest:
            # Endpoints can return to an earlier value. Include the round number in the token, so
            # that a late response to the earlier refresh is ignored.
            token = f"{digest}.{each.revision}.{s.round}"
            state = each.rendering = Rendering(digest, token, state.problem if state else "")
        if len(endpoints) > templates.MAX_ENDPOINT_BYTES:
            state.problem = inputs.TOO_LARGE
        elif state.due_s <= s.now_s:
            due[each.framework_id, each.agent_id, state.token][each.task_id] = state
        elif state.due_s < math.inf:
            s.wake(job, state.due_s)
    most = max(1, _ROUND_BYTES // (len(endpoints) + sum(map(len, texts)) + _MESSAGE_BYTES))
    if len(due) > most:
        s.wake(job)
    for (framework_id, agent_id, token), states in list(due.items())[:most]:
        refresh = templates.Refresh(token, [*states], endpoints)
        tell(s, framework_id, agent_id, successors.Edit(refresh, texts) if texts else refresh)
        for state in states.values():
            back_off(s, state)
            s.wake(job, state.due_s)


def tell(
    s: State,
    framework_id: str,
    agent_id: str,
    request: templates.Refresh | successors.Edit | successors.Prepare,
) -> None:
    """Send a request about confirmed attempts to their agent."""
    if isinstance(request, templates.Refresh):
        executor_id, data = templates.EXECUTOR_ID, templates.encode(request)
    else:
        executor_id, data = successors.EXECUTOR_ID, successors.encode(request)
    message = Call.Message(data=data)
    message.agent_id.value, message.executor_id.value = agent_id, executor_id
    link = s.frameworks[framework_id].link
    assert link is not None
    link.session.message(message)


def back_off(s: State, state: Rendering | Preparation) -> None:
    """Set the time at which to repeat a request that was just sent."""
    state.pause_s = next_delay_s(state.pause_s, MAX_RETRY_S, first_s=FIRST_RETRY_S)
    state.due_s = s.now_s + state.pause_s


def on_message(s: State, framework: Framework, message: Event.Message) -> None:
    """Apply an agent's results. Failures are retried, because they may be temporary."""
    try:
        results = templates.decode_results(message.data)
    except InvalidValue:
        return
    for task_id, result in results.items():
        if (job := framework.tasks.get(task_id)) is None:
            continue
        attempt = job.attempts[task_id]
        if attempt.agent_id != message.agent_id.value:
            continue
        problem = shortened(result.problem, MAX_MESSAGE)
        if (preparation := attempt.preparation) and preparation.token == result.token:
            preparation.problem, preparation.is_done = problem, not problem
            if problem and result.token == Preparation.token_for(job.current):
                _count_failure(s, job, problem)
            s.wake(job)
        if (state := attempt.rendering) is None or state.token != result.token:
            continue
        state.problem = problem
        if attempt.is_reloading:
            _on_reloaded(s, job, attempt, problem)
        if not state.problem:
            state.due_s = math.inf
        if attempt.outdated != result.outdated:
            attempt.outdated = result.outdated
            s.save(job, attempt)
            s.journal.seal()
            s.wake(job)


def _on_reloaded(s: State, job: Job, attempt: Attempt, problem: str) -> None:
    # A program that did not handle the update's signal will not handle the rollback's either. It
    # has its old files back, so let the rollback end. The problem remains as a warning.
    if not problem or (job.update is not None and job.update.state == "rolling_back"):
        attempt.is_reloading = False
        attempt.ready_since_s = max(attempt.ready_since_s, s.now_s)
        s.save(job, attempt)
        s.journal.seal()
    elif attempt.revision == job.current.revision:
        _count_failure(s, job, problem)
    s.wake(job)


def _count_failure(s: State, job: Job, problem: str) -> None:
    if (update := job.update) is not None and update.active:
        update.count_failure(problem, job.spec.update.failures)
        s.save(job, update)
        s.journal.seal()


def describe_problems(job: Job) -> str:
    """Return a warning about running tasks whose templates are not up to date, or ""."""
    if not any(each.template_jobs for each in job.versions.values()):
        return ""
    found = [(a.index, a.rendering.problem) for a in job.attempts.values() if a.rendering]
    if not (found := [each for each in found if each[1]]):
        return ""
    index, problem = min(found)
    return f"instance {index}{f' and {len(found) - 1} more' * (len(found) > 1)}: {problem}"
