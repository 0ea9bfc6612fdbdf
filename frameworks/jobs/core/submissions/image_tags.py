"""Pin a submission to the image that its tag names at the time of submission.

A run can wait for days, and its owner may push the tag again in that time. The scheduler therefore
asks an agent for the tag's digest at once, even if the submission is held or the cluster is full.
Until the search ends, the run launches nothing and the client gets no reply. Any push that the
owner starts after the reply is thus too late to affect the run.

A failed search never fails the submission, because an agent may have a copy of the image. The owner
gets a warning, and the run is pinned by its first task, like the run of any other batch job.
"""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import runs, tasks
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Job, Run, Version
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import MAX_MESSAGE, State
from frameworks.jobs.core.state.submission import RUN
from frameworks.jobs.core.state.tag_search import TagSearch
from mesos_py.base.local_hosts import agent_name
from mesos_py.cell.view import CellAgent
from mesos_py.errors import InvalidValue, shortened
from mesos_py.model import image_lookups
from mesos_py.model.image_digests import names_tag
from mesos_py.model.image_lookups import TIMEOUT_S
from mesos_py.model.images import image_name
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.resources.usable import usable
from mesos_py.v1.scheduler_pb2 import Call, Event
from mesos_py.v1.types_pb2 import TaskStatus

# Agents differ in their credentials and pull policies, so one refusal does not end the search. The
# limit keeps a misspelled name from causing a registry request on every agent.
MAX_AGENTS: Final = 3
# How long an agent has to answer before the next one is asked too.
NEXT_AGENT_S: Final = 1.5
_WAITS: Final = "waits for an agent to resolve the image's tag"


def begin(s: State, job: Job) -> None:
    """Have the tag of a new submission's image resolved, unless its run already has a digest."""
    run = job.runs.get(RUN)
    if run is not None and not run.image_digest and names_tag(job.spec.task.container):
        run.is_resolving = True
        s.save(job, run)


def is_resolving(job: Job) -> bool:
    """Return whether the search for a submission's image digest has yet to end."""
    return (run := job.runs.get(RUN)) is not None and run.is_resolving


def warning(job: Job | None) -> str:
    """Return why a submission may run an outdated image, or ""."""
    run = None if job is None else job.runs.get(RUN)
    return "" if run is None else run.image_warning


def resolve(s: State, job: Job) -> None:
    """Continue the search for a submission's digest, and keep its run from launching meanwhile."""
    if not is_resolving(job):
        return
    run = job.runs[RUN]
    if run.image_digest or run.end_s is not None:
        _end(s, job, run)
        return
    version = job.versions[run.version]
    search = s.tag_searches.setdefault(job, TagSearch(s.now_s + TIMEOUT_S))
    if problem := _advance(s, job, version, search):
        risk = "may use an outdated copy of the image"
        run.image_warning = shortened(
            f"the run {risk}, because {_name(version)!r} could not be resolved: {problem}",
            MAX_MESSAGE,
        )
        _end(s, job, run)
    else:
        runs.withhold(job, run, _WAITS, "queue")
        s.wake(job, search.deadline_s)


def _advance(s: State, job: Job, version: Version, search: TagSearch) -> str:
    """Ask another agent if that is due. Return why the search has failed, or "" if it goes on."""
    framework = s.framework_for(version)
    first_problem = next(iter(search.problems.values()), "")
    if search.deadline_s <= s.now_s:
        return first_problem or framework.problem or f"no answer within {TIMEOUT_S:g} s"
    if (room := s.watch(version, job)) is None:
        return ""
    if (agent := _next_agent(room, version, search)) is None:
        if len(search.problems) < len(search.asked):
            return ""
        return first_problem or "no agent that can look it up is available"
    if search.next_s <= s.now_s:
        _ask(framework, job, version, agent)
        search.asked[agent.id] = agent_name(agent.hostname)
        search.next_s = s.now_s + NEXT_AGENT_S
    s.wake(job, search.next_s)
    return ""


def _next_agent(room: Room, version: Version, search: TagSearch) -> CellAgent | None:
    """Return an agent that may run the job and has not been asked, however busy that agent is."""
    if len(search.asked) >= MAX_AGENTS:
        return None
    task = version.spec.task
    candidates = (
        agent
        for agent in room.view
        if agent.roles
        and not (agent.inactive or agent.id in search.asked or room.exclusion(task, agent))
        and image_lookups.FEATURE in agent.info.task_features
    )
    too_small = None
    for agent in candidates:
        # Prefer an agent that is large enough, because its registry settings will apply to the run.
        if usable(room.total(agent)).contains(task.size):
            return agent
        too_small = too_small or agent
    return too_small


def _ask(framework: Framework, job: Job, version: Version, agent: CellAgent) -> None:
    lookup = image_lookups.Lookup(job.id, version.user, tasks.template_of(version).container)
    message = Call.Message(data=image_lookups.encode_lookup(lookup))
    message.agent_id.value, message.executor_id.value = agent.id, image_lookups.EXECUTOR_ID
    assert framework.link is not None
    framework.link.session.message(message)


def on_answer(s: State, message: Event.Message) -> None:
    """Apply an agent's answer. It is ignored if the search has ended."""
    try:
        answer = image_lookups.decode_answer(message.data)
    except InvalidValue:
        return
    agent_id = message.agent_id.value
    job = next((each for each in s.tag_searches if each.id == answer.token), None)
    if job is None or agent_id not in (search := s.tag_searches[job]).asked:
        return
    if answer.digest:
        job.runs[RUN].image_digest = answer.digest
        _end(s, job, job.runs[RUN])
    else:
        search.problems[agent_id] = f"{answer.problem} (on {search.asked[agent_id]})"
        search.next_s = s.now_s
    s.wake(job)


def on_status(s: State, job: Job, status: TaskStatus) -> None:
    """Warn if a task of a pinned submission has started an image whose digest is unknown.

    dockerd runs an image that was built or loaded on its host in place of the pinned one.
    """
    # Only the agent's own updates, which have a UUID, are sure to include the digest.
    if status.state != TASK_RUNNING or not status.uuid or status.container_status.image_digest:
        return
    attempt = job.attempts[status.task_id.value]
    run = job.runs.get(attempt.run)
    if run is not None and run.submission and run.image_digest and not run.image_warning:
        attempt.warning = run.image_warning = (
            f"{agent_name(attempt.host)} runs its own copy of the image, which may be outdated "
            "because it was built or loaded there"
        )
        s.save(job, run)


def _end(s: State, job: Job, run: Run) -> None:
    s.tag_searches.pop(job, None)
    run.is_resolving = False
    s.save(job, run)


def _name(version: Version) -> str:
    assert version.spec.task.container is not None
    return image_name(version.spec.task.container)
