"""Count, remember and send the results of transactions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Framework
from master.core.state.transactions import History, NamedReasons, Rejected
from master.core.transactions import watch
from mesos_py.allocation import Skip
from mesos_py.base.clock import Now
from mesos_py.cell.transaction import CONFLICTS
from mesos_py.model.messages import Message, untyped
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1.cell_pb2 import CommitResult, Rejection

# The results kept per framework for repeated commits.
MAX_RESULTS: Final = 2000
MAX_RESULT_BYTES: Final = 16 * 1024 * 1024
_MAX_CONTENDED: Final = 1000
_SKIP_REASONS: Final = {
    "limit": Rejection.LIMIT,
    "quota": Rejection.GUARANTEE,
    # A refusal by the resource plan is not reported as LIMIT, because the task may still be
    # accepted in another group, or on an agent with reclaimed resources.
    "plan": Rejection.GUARANTEE,
    "held": Rejection.GUARANTEE,
    "booked": Rejection.GUARANTEE,
    "short-only": Rejection.GUARANTEE,
}


class Why(NamedTuple):
    """The reason for rejecting a claim or a whole commit."""

    reason: Rejection.Reason.ValueType
    message: str


GANG: Final = Why(Rejection.GANG, "another claim of the gang was rejected")


def why_skipped(skip: Skip) -> Why:
    """Convert the allocator's reason for withholding resources."""
    return Why(_SKIP_REASONS.get(skip.code, Rejection.NOT_ALLOWED), untyped(skip.message))


def why_unusable(c: Cluster, agent_id: str) -> Why | None:
    """Return the reason why an agent accepts no tasks, or None."""
    if not c.ledger.has(agent_id):
        return Why(Rejection.AGENT_GONE, "the agent is unknown or unreachable")
    inactive = c.agents[agent_id].why_inactive
    return Why(Rejection.AGENT_INACTIVE, inactive) if inactive else None


def reject(
    result: CommitResult, named: NamedReasons, task_id: str, agent_id: str, why: Why
) -> None:
    """Add a rejected claim to a result. A plain `why.message` may not name another tenant."""
    text = why.message
    if isinstance(text, Message) and (text := text.without_names()) != why.message:
        named[len(result.rejections)] = Message(why.message)
    result.rejections.add(task_id=task_id, agent_id=agent_id, reason=why.reason, message=text)


def send(
    c: Cluster,
    framework: Framework,
    result: CommitResult,
    named: NamedReasons,
    agent_ids: Iterable[str],
) -> None:
    """Send a result together with the current state of the given agents."""
    event = sched.Event(type=sched.Event.COMMIT_RESULT, commit_result=result)
    if named:
        disclosure = Disclosure.to(c, framework)
        for position, message in named.items():
            event.commit_result.rejections[position].message = disclosure.text(message)
    watch.attach_rows(c, framework, agent_ids, event.commit_result)
    c.to_framework(framework, event)


def finish(
    c: Cluster,
    framework: Framework,
    result: CommitResult,
    named: NamedReasons,
    digest: bytes | None,
    agent_ids: Iterable[str],
    now: Now,
) -> None:
    """Set the final outcome and send it. With a digest, also keep it for repeated commits."""
    history = c.transactions.histories[framework.framework_id]
    result.pending = 0
    if not result.launched:
        result.outcome = CommitResult.REJECTED
    else:
        result.outcome = CommitResult.PARTIAL if result.rejections else CommitResult.COMMITTED
        history.last_launch_s = now.monotonic_s
    _count(c, history, result)
    history.last_rejection = _first_reason(framework, result, named)
    if result.rejections or result.reason:
        first = next((r for r in result.rejections if r.reason != Rejection.GANG), None)
        reason = Rejection.Reason.Name(first.reason if first else result.reason).lower()
        c.transactions.recent.append(
            Rejected(
                now.wall_s,
                framework.framework_id,
                result.transaction_id,
                first.agent_id if first else "",
                reason,
                history.last_rejection,
                len(result.rejections),
                result.launched,
            )
        )
    if digest is not None:
        _remember(history, digest, result, named)
    send(c, framework, result, named, agent_ids)


def _first_reason(framework: Framework, result: CommitResult, named: NamedReasons) -> Message:
    """Return the message of the commit, or else of its first claim that was rejected by itself."""
    rejections = enumerate(result.rejections)
    own = (named.get(n, each.message) for n, each in rejections if each.reason != Rejection.GANG)
    return untyped(result.message or next(filter(None, own), ""), framework.framework_id)


def _count(c: Cluster, history: History, result: CommitResult) -> None:
    history.commits += 1
    c.counters[f"commits/{CommitResult.Outcome.Name(result.outcome).lower()}"] += 1
    c.counters["claims_launched"] += result.launched
    if result.reason:
        name = Rejection.Reason.Name(result.reason).lower()
        history.rejected[name] += 1
        c.counters[f"claims_rejected/{name}"] += 1
    conflicted = False
    for rejection in result.rejections:
        name = Rejection.Reason.Name(rejection.reason).lower()
        history.rejected[name] += 1
        c.counters[f"claims_rejected/{name}"] += 1
        if rejection.reason in CONFLICTS:
            conflicted = True
            history.contended[rejection.agent_id] += 1
    if conflicted:
        history.conflicts += 1
        c.counters["commit_conflicts"] += 1
    if len(history.contended) > _MAX_CONTENDED:
        kept = history.contended.most_common(_MAX_CONTENDED // 2)
        history.contended.clear()
        history.contended.update(dict(kept))


def _remember(history: History, digest: bytes, result: CommitResult, named: NamedReasons) -> None:
    data = result.SerializeToString()
    history.results[result.transaction_id] = digest, data, named
    history.result_bytes += len(data)
    while len(history.results) > MAX_RESULTS or (
        history.result_bytes > MAX_RESULT_BYTES and len(history.results) > 1
    ):
        _, (_, oldest, _) = history.results.popitem(last=False)
        history.result_bytes -= len(oldest)
