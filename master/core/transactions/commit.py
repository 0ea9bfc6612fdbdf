"""Handle COMMIT: validate the transaction, decide its claims, then launch or earmark them."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from functools import partial
from typing import Final

from master.core.offers import offer_lifecycle, revocation
from master.core.roles.access import role_refusal
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from master.core.state.transactions import Earmark, History, PendingCommit
from master.core.transactions import earmarks, results, watch
from master.core.transactions.planning import AgentClaims, Planner
from master.core.transactions.results import Why
from mesos_py import allocation as alloc
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_id
from mesos_py.errors import Forbidden, InvalidValue, shortened
from mesos_py.model.messages import framework_name
from mesos_py.model.task_states import is_terminal
from mesos_py.resources.vector import total
from mesos_py.security.authorization.actions import Action
from mesos_py.v1.cell_pb2 import Commit, CommitResult, Rejection

MAX_JOB_CHARS: Final = 255
# Added to the longest time that offers and victims can take, for delays of the agent.
_TIMEOUT_MARGIN_S: Final = 15.0


def commit(c: Cluster, framework: Framework, call: Commit, now: Now) -> None:
    """Answer a commit with COMMIT_RESULT. If it is pending, a final result follows later."""
    if c.owners.is_pending(framework.framework_id):
        # Wait until the framework's owner record is durable. Otherwise another principal could take
        # over the tasks after a failover.
        c.registry.write({}, partial(_resume, c, framework, framework.link, call), now)
        return
    history = c.transactions.histories.get(framework.framework_id)
    if history is None:
        history = c.transactions.histories[framework.framework_id] = History()
    earmarks.advance_touched(c, now)
    digest = hashlib.blake2b(call.SerializeToString(deterministic=True), digest_size=16).digest()
    try:
        check_id("transaction_id", call.transaction_id)
        if _answer_duplicate(c, framework, history, call, digest):
            return
        why = _check_epoch(c, call) or _check_rate(c, history, now)
        if why is None:
            role = _validate(c, framework, call)
            why = _check_jobs(c, framework, history, call)
        if why is not None:
            _refuse(c, framework, call, why, digest, now)
            return
        planner = Planner(c, framework, call, role, watch.gate_for(c, framework, role, now), now)
        planner.run()
    except InvalidValue as error:
        _refuse_invalid(c, framework, call, error, now)
        return
    _apply(c, framework, call, planner, digest, now)


def _resume(c: Cluster, framework: Framework, link: int | None, call: Commit, now: Now) -> None:
    if framework.link == link:
        commit(c, framework, call, now)


def _answer_duplicate(
    c: Cluster, framework: Framework, history: History, call: Commit, digest: bytes
) -> bool:
    if (pending := history.pending.get(call.transaction_id)) is not None:
        known_digest, data, named = (
            pending.digest,
            pending.result.SerializeToString(),
            pending.named,
        )
    elif (known := history.results.get(call.transaction_id)) is not None:
        known_digest, data, named = known
    else:
        return False
    if known_digest != digest:
        raise InvalidValue("transaction_id", call.transaction_id, "was used for a different commit")
    result = CommitResult.FromString(data)
    result.duplicate = True
    results.send(c, framework, result, named, ())
    return True


def _check_epoch(c: Cluster, call: Commit) -> Why | None:
    if call.epoch != c.transactions.epoch:
        text = f"epoch {shortened(call.epoch, 100)!r} is not the current one; watch the cell again"
        return Why(Rejection.STALE_EPOCH, text)
    if c.recovery.held:
        # Quota cannot be enforced until the agents have reported their tasks.
        text = c.identity.warning or "the master is waiting for agents to re-register"
        return Why(Rejection.RECOVERING, text)
    return None


def _check_rate(c: Cluster, history: History, now: Now) -> Why | None:
    rate = c.options.transactions.max_rate
    if not rate:
        return None
    refill = rate * (now.monotonic_s - history.refilled_s)
    history.tokens = min(max(1.0, rate), history.tokens + refill)
    history.refilled_s = now.monotonic_s
    if history.tokens < 1:
        return Why(Rejection.RATE, f"more than {rate:g} commits per second (--max-commit-rate)")
    history.tokens -= 1
    return None


def _validate(c: Cluster, framework: Framework, call: Commit) -> str:
    """Validate everything but the claims themselves, and return the role."""
    limits = c.options.transactions
    if not 0 < len(call.claims) <= limits.max_claims:
        reason = f"must have 1 to {limits.max_claims} entries (--max-commit-claims)"
        raise InvalidValue("claims", len(call.claims), reason)
    if len(call.job) > MAX_JOB_CHARS:
        raise InvalidValue("job", call.job, f"must have at most {MAX_JOB_CHARS} characters")
    role = call.role or (framework.roles[0] if len(framework.roles) == 1 else "")
    if role not in framework.roles:
        reason = f"must be one of the framework's roles: {', '.join(framework.roles)}"
        raise InvalidValue("role", call.role, reason)
    if (refusal := role_refusal(c, framework.caller, role)) is not None:
        raise InvalidValue("role", role, refusal.message)
    if call.precedence > (highest := limits.precedence_for(role)):
        reason = f"must be at most {highest} in role {role!r} (--max-precedence)"
        raise InvalidValue("precedence", call.precedence, reason)
    if call.precedence:
        _require(framework, Action.USE_PRECEDENCE, role, "precedence", call.precedence)
    return role


def _require(framework: Framework, action: Action, role: str, field: str, value: object) -> None:
    try:
        framework.caller.require(action, role)
    except Forbidden as error:
        raise InvalidValue(field, value, error.message) from None


def _check_jobs(c: Cluster, framework: Framework, history: History, call: Commit) -> Why | None:
    maximum = c.options.transactions.max_jobs
    if not maximum:
        return None

    def is_active(task_id: str) -> bool:
        task = framework.tasks.get(task_id)
        return task_id in history.pending_tasks if task is None else not is_terminal(task.state)

    for job, task_ids in list(history.jobs.items()):
        while task_ids and not is_active(task_ids[0]):
            task_ids.popleft()
        if not task_ids:
            del history.jobs[job]
    if len(history.jobs) < maximum or (call.job or call.transaction_id) in history.jobs:
        return None
    return Why(Rejection.LIMIT, f"a framework may run {maximum} jobs (--max-commit-jobs)")


def _refuse(
    c: Cluster, framework: Framework, call: Commit, why: Why, digest: bytes, now: Now
) -> None:
    result = CommitResult(
        transaction_id=call.transaction_id, reason=why.reason, message=why.message
    )
    results.finish(c, framework, result, {}, digest, (), now)


def _refuse_invalid(
    c: Cluster, framework: Framework, call: Commit, error: InvalidValue, now: Now
) -> None:
    result = CommitResult(
        transaction_id=shortened(call.transaction_id),
        reason=Rejection.INVALID,
        message=shortened(error.message),
        field=shortened(error.field),
        value=shortened(error.value),
    )
    c.drop("call-commit", framework=framework.framework_id, why=result.message)
    c.tally(framework, error.code, f"COMMIT: {result.message}", now)
    results.finish(c, framework, result, {}, None, (), now)


def _apply(
    c: Cluster, framework: Framework, call: Commit, planner: Planner, digest: bytes, now: Now
) -> None:
    history, result = c.transactions.histories[framework.framework_id], planner.result
    limits = c.options.transactions
    accepted = [claims for claims in planner.agents.values() if claims.tasks]
    waits = any(claims.waits for claims in accepted)
    why = results.GANG if call.gang and result.rejections else None
    if why is None and waits:
        count = len(history.pending_tasks) + sum(len(claims.tasks) for claims in accepted)
        if count > limits.max_claims:
            text = f"a framework may have {limits.max_claims} pending claims (--max-commit-claims)"
            why = Why(Rejection.LIMIT, text)
    if why is not None:
        for claims in accepted:
            for task_id in claims.plan.tasks:
                results.reject(result, planner.named, task_id, claims.plan.agent.agent_id, why)
        accepted = []
    if accepted and limits.max_jobs:
        task_ids = history.jobs[call.job or call.transaction_id]
        task_ids.extend(task_id for claims in accepted for task_id in claims.plan.tasks)
    if accepted and waits:
        timeout_s = limits.offer_protection_s + _TIMEOUT_MARGIN_S
        if call.preempt:
            timeout_s += c.options.revocation_grace_s + c.options.revocation_kill_grace_s
        pending = PendingCommit(
            framework_id=framework.framework_id,
            role=planner.role,
            gang=call.gang,
            precedence=call.precedence,
            digest=digest,
            result=result,
            named=planner.named,
            deadline_s=now.monotonic_s + timeout_s,
            agent_ids=list(planner.agents),
        )
        # Even claims that fit go this way, because their quota may come from the others' victims.
        earmarks.begin(c, pending, [_earmark(c, pending, claims, now) for claims in accepted], now)
        return
    for claims in accepted:
        taken = earmarks.launch_claims(c, claims.plan, now)
        planner.gate.claimed(claims.plan.agent.agent_id, taken)
        result.launched += len(claims.tasks)
    results.finish(c, framework, result, planner.named, digest, planner.agents, now)


def _earmark(c: Cluster, pending: PendingCommit, claims: AgentClaims, now: Now) -> Earmark:
    """Create the earmark for an agent's claims, and start revoking their victims."""
    agent = claims.plan.agent
    tasks = {valid.task.task_id: (valid.info, valid.needed) for valid in claims.tasks}
    earmark = Earmark(pending, agent.agent_id, tasks, total(each.needed for each in claims.tasks))
    earmark.starts_executor = any(each.starts_executor for each in claims.tasks)
    earmark.operations = {e.task.task_id: e.operations for e in claims.tasks if e.operations}
    if not claims.victims:
        return earmark
    name = framework_name(claims.plan.framework.info.name, claims.plan.framework.framework_id)
    reason = name + f" claimed the resources with precedence {pending.precedence}"
    # An offer that ended later would count as a victim's release.
    offer_lifecycle.drop_all(c, agent.offers, reason, now, notify=True)
    for (framework_id, role), victims in _by_owner(claims.victims).items():
        plan = alloc.Revocation(
            framework_id,
            role,
            agent.agent_id,
            total(victim.resources for victim in victims),
            tuple(victim.task_id for victim in victims),
            pending.framework_id,
            reason,
        )
        c.counters["revocations/planned"] += 1
        if (started := revocation.begin(c, plan, now, for_commit=True)) is not None:
            earmark.revocations.append(started)
    return earmark


def _by_owner(tenants: Iterable[alloc.Tenant]) -> dict[tuple[str, str], list[alloc.Tenant]]:
    found: dict[tuple[str, str], list[alloc.Tenant]] = {}
    for tenant in tenants:
        found.setdefault((tenant.framework_id, tenant.role), []).append(tenant)
    return found
