"""Shuffle coordination: sending map output locations to reduces and handling fetch failures."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from frameworks.mapreduce.core.execution import job_completion
from frameworks.mapreduce.core.state.effects import Send
from frameworks.mapreduce.core.state.jobs import Job
from frameworks.mapreduce.core.state.journal import OutputsLost
from frameworks.mapreduce.core.state.scheduler_state import State
from frameworks.mapreduce.core.state.tasks import Attempt
from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.model.messages import GetMapOutputs, MapOutputs
from frameworks.mapreduce.model.work import Failure

# After this many fetch failures that no other agent confirms, the reporting agent is at fault.
MAX_UNCONFIRMED_REPORTS: Final = 3


def on_output_request(state: State, attempt: Attempt, message: GetMapOutputs) -> None:
    """Handle a reduce's poll for map output locations.

    Reply now if there are new outputs, otherwise when all maps are done.
    """
    attempt.wants = max(0, message.since)
    _reply(state, state.jobs[attempt.job_id], attempt)


def reply_to_waiting(state: State, job: Job) -> None:
    """Reply to waiting reduces once all maps are done, saving them another poll."""
    if job.maps.settled:
        for attempt in job.reduces.live.values():
            if attempt.wants is not None:
                _reply(state, job, attempt)


def _reply(state: State, job: Job, attempt: Attempt) -> None:
    since = attempt.wants
    if since is None:
        return
    outputs = job.outputs.since(since, attempt.task)
    if outputs:
        attempt.wants = None
        message = MapOutputs(attempt.name, since, outputs)
        state.emit(Send(attempt.agent_id, attempt.worker_id, message))


# --- Lost outputs --------------------------------------------------------------------------------


def on_fetch_failure(
    state: State, job: Job, reduce: Attempt, names: Iterable[str], why: str
) -> bool:
    """Handle a fetch failure report and return whether the reduce itself is at fault.

    A map is rerun if two agents report it, or if the reporter is the only agent running the job's
    reduces. The reduce is at fault if it repeatedly reports alone, or cannot fetch an output that
    was already regenerated for it.
    """
    if not job.active:
        return False
    agreed: list[str] = []
    at_fault = False
    for name in dict.fromkeys(names):
        parsed = parse_attempt(name)
        if parsed is None or job.outputs.attempt_of(parsed.task) != name:
            continue  # already replaced or lost
        reports = job.outputs.report(name, reduce.agent_id)
        others = {attempt.agent_id for attempt in job.reduces.live.values()} - {reduce.agent_id}
        again = job.maps.tasks[parsed.task].last_fetch_agent == reduce.agent_id
        if len(reports) > 1 or (not others and not again):
            agreed.append(name)
            alone = len(reports) == 1
            job.maps.tasks[parsed.task].last_fetch_agent = reduce.agent_id if alone else ""
        elif again or reports[reduce.agent_id] >= MAX_UNCONFIRMED_REPORTS:
            at_fault = True
    if agreed:
        mark_outputs_lost(state, job, agreed, why, fetch=True)
    return at_fault


def mark_outputs_lost(state: State, job: Job, names: list[str], why: str, fetch: bool) -> None:
    """Mark map outputs as lost, so that the maps rerun if a reduce still needs them."""
    state.write(OutputsLost(tuple(names), why, fetch, state.now_s))
    state.revive = True
    if not fetch:
        return
    for name in names:
        parsed = parse_attempt(name)
        assert parsed is not None
        if job.maps.tasks[parsed.task].fetch_failures >= job.maps.rules.limit:
            message = f"too many fetch failures for the output of {parsed.task_id}"
            failure = Failure(blame="fetch", message=f"{message}: {why}", lost=(name,))
            job_completion.stop(state, job, "failed", failure.message, failure, name)
            return
