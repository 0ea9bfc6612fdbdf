"""Prepare an instance's next version while the instance still serves, and reload it if possible.

An instance with a fixed port or a volume must stop before its successor starts. Its agent therefore
first tries the new templates, and downloads the new images and files.

If only templates with a reload signal have changed, the running task then takes on the new
revision. That decision is stored before `refreshes` sends the new texts. A rollback thus knows
every task that may have them, even if the agent's answer was lost.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Final

from frameworks.jobs.core.control import tasks
from frameworks.jobs.core.state.records import Attempt, Job, Preparation, Version, Want
from frameworks.jobs.core.state.rewind import UNKNOWN_VERSION
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.templates import inputs, refreshes
from mesos_py.model import successors
from mesos_py.resources import Resources
from mesos_py.resources.dynamic_ports import DEFAULT_PORTS

PREPARING: Final = "keeps running while its agent prepares the new image, files and templates"


def can_reload(job: Job, attempt: Attempt, version: Version, room: Room | None) -> bool:
    """Return whether a running task can reach a version by reloading templates.

    Without `room`, assume that the task's agent is recent enough.
    """
    old, new = job.version_of(attempt), version.spec
    before, after = old.spec.task.templates, new.task.templates
    if before == after or [e.fixed_part for e in before] != [e.fixed_part for e in after]:
        return False
    if not attempt.ready or attempt.outdated or attempt.version == UNKNOWN_VERSION:
        return False
    # An edit must not cancel a `job restart` that has not reached this instance yet.
    since = (each for each in job.versions.values() if each.number > attempt.version)
    if any(e.cause == "restart" and e.revision <= (version.revision or math.inf) for e in since):
        return False
    task = replace(old.spec.task, templates=after)
    return (
        replace(old.spec, task=task, instances=new.instances, update=new.update) == new
        and old.has_credentials_of(version)
        and (room is None or _is_supported(attempt, version, room))
    )


def reload(s: State, job: Job, attempt: Attempt, version: Version) -> None:
    """Assign a running task to a version, under which it must become stable again."""
    attempt.version, attempt.revision = version.number, version.revision
    attempt.is_reloading, attempt.has_reloaded, attempt.proven = True, True, False
    attempt.preparation = attempt.rendering = None
    s.save(job, attempt)
    s.journal.seal()
    s.wake(job)


def prepare(s: State, job: Job, attempt: Attempt, version: Version, room: Room) -> str:
    """Have an instance's agent prepare a version. Return why the instance must wait, or ""."""
    task, old = version.spec.task, job.version_of(attempt)
    if (
        attempt.revision == version.revision
        or not (task.runtime or task.uris or task.files or task.templates)
        # The agent works as the running task's user, who must not get another user's secrets.
        or (old.owner, old.user) != (version.owner, version.user)
        or not _is_supported(attempt, version, room)
    ):
        return ""
    state, token = attempt.preparation, Preparation.token_for(version)
    if state is None or (state.token, state.update) != (token, job.update):
        state = attempt.preparation = Preparation(token, job.update)
    if state.is_done:
        return ""
    if state.due_s <= s.now_s:
        want = Want(version, None, [], endpoints=inputs.endpoints_for(s, job, version))
        info = tasks.template_for(job, want)
        # Dynamic ports are chosen at the launch, so the trial uses placeholders.
        ports = [port.host or n for n, port in enumerate(task.ports, DEFAULT_PORTS[0][0])]
        size = task.size + Resources.of(ports=[(port, port) for port in set(ports)] or None)
        tasks.fill_in(info, version, None, replace(attempt, ports=ports), size)
        message = successors.Prepare(token, info, not can_reload(job, attempt, version, room))
        refreshes.tell(s, attempt.framework_id, attempt.agent_id, message)
        refreshes.back_off(s, state)
    s.wake(job, state.due_s)
    return f"{PREPARING}; the last try failed: {state.problem}" if state.problem else PREPARING


def _is_supported(attempt: Attempt, version: Version, room: Room) -> bool:
    agent = room.view.agents.get(attempt.agent_id)
    return agent is not None and not room.exclusion(version.spec.task, agent)
