"""Launch a single member of an independent gang again, while the other members keep running."""

from __future__ import annotations

from collections.abc import Sequence

from frameworks.jobs.core.state.records import Attempt, Job, Run, Want
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.cell.view import CellAgent
from mesos_py.constraints import host_of
from mesos_py.scheduler.gangs import GangLayout, Member
from mesos_py.v1.types_pb2 import TaskInfo


def remember(s: State, job: Job, run: Run, agents: Sequence[CellAgent]) -> None:
    """Store where the whole gang has started. `agents` has the agent of each member."""
    gang = job.versions[run.version].spec.task.start_gang
    assert gang is not None
    run.members = [[agent.id, agent.hostname] for agent in agents]
    run.same_value = host_of(agents[0].info).value_of(gang.same) if gang.same else None
    s.save(job, run)


def keep_in_group(want: Want, run: Run, room: Room) -> None:
    """Keep restarted members on agents that share the gang's value of `gang.same`."""
    if run.same_value is None or (gang := want.version.spec.task.start_gang) is None:
        return
    others = {a.id for a in room.view if host_of(a.info).value_of(gang.same) != run.same_value}
    group = room.view.agents.keys() - others
    # An agent on which the member has failed is still better than waiting forever.
    want.slots = [
        slot._replace(
            avoid=frozenset(others if group <= slot.avoid else others | slot.avoid),
            same=(gang.same, run.same_value),
        )
        for slot in want.slots
    ]


def move(s: State, job: Job, attempt: Attempt) -> None:
    """Store the agent of a new attempt, if the attempt is a restarted member."""
    if (run := job.runs.get(attempt.run)) is not None and run.members:
        members = list(run.members)
        members[attempt.index] = [attempt.agent_id, attempt.host]
        run.members = members
        s.save(job, run)


def introduce(info: TaskInfo, job: Job, attempt: Attempt) -> None:
    """Tell a restarted member where the other members are. Other tasks are left unchanged."""
    if (run := job.runs.get(attempt.run)) is None or not run.members:
        return
    leaders = (a for a in job.attempts.values() if (a.run, a.index) == (run.number, 0))
    port = next((leader.ports[0] for leader in leaders if leader.ports), None)
    size = job.versions[run.version].spec.task.size
    layout = GangLayout([Member(*each) for each in run.members], size, leader_port=port)
    layout.apply(attempt.index, info)
