"""Build EXPLAIN responses for frameworks and roles."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from master.api.operator.visibility import Visibility
from master.core import explain
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Framework, Task
from mesos_py.allocation import Standing
from mesos_py.base.clock import Now
from mesos_py.model.findings import Decision
from mesos_py.model.messages import HIDDEN
from mesos_py.resources import Resources
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb


def explain_framework(
    c: Cluster, framework: Framework, now: Now, caller: Caller = UNRESTRICTED
) -> op.Response.Explain.Framework:
    """Explain a framework, without the names that `caller` may not view."""
    live = framework.framework_id in c.frameworks
    findings = explain.findings(c, framework, now) if live else ["the framework has ended"]
    disclosure = _about(c, framework, caller)
    entry = op.Response.Explain.Framework(
        framework_id=pb.FrameworkID(value=framework.framework_id),
        name=framework.info.name,
        findings=map(disclosure.text, findings),
        offers_sent=framework.offers_sent,
        requests=framework.requests,
        standings=_messages(explain.framework_standings(c, framework)) if live else (),
    )
    for position, finding in enumerate(findings):
        if isinstance(finding, Decision):
            entry.decisions.add(finding=position, need=finding.need)
    if framework.last_offer_wall_s is not None:
        entry.last_offer_time = framework.last_offer_wall_s
    for tally in framework.refusals.values():
        entry.refusals.add(
            code=tally.code,
            message=disclosure.text(tally.message),
            count=tally.count,
            last_time=tally.last_wall_s,
            agent_id=tally.agent_id,
        )
    if live:
        _add_skip_counts(entry, c, framework, now)
    return entry


def explain_task(
    c: Cluster, framework: Framework, task: Task, now: Now, caller: Caller
) -> op.Response.Explain.Framework:
    """Like `explain_framework`, but with the findings about one launched task."""
    entry = explain_framework(c, framework, now, caller)
    findings = explain.task_findings(c, framework, task)
    entry.findings[:] = map(_about(c, framework, caller).text, findings)
    del entry.decisions[:]
    return entry


def _about(c: Cluster, framework: Framework, caller: Caller) -> Disclosure:
    return Disclosure(c, caller, framework.roles if framework.framework_id in c.frameworks else ())


def _add_skip_counts(
    entry: op.Response.Explain.Framework, c: Cluster, framework: Framework, now: Now
) -> None:
    """Append the allocator's skip counts to the entry's refusals."""
    several = len(framework.roles) > 1
    for passed in c.allocator.passed_over(framework.framework_id):
        role = f"role {passed.role!r}: " if several else ""
        entry.refusals.add(
            code=passed.code,
            message=f"{role}skipped when this agent was allocated",
            count=passed.count,
            last_time=now.wall_s - (now.monotonic_s - passed.last_s),
            agent_id=passed.agent_id,
        )


def explain_role(
    c: Cluster, role: str, now: Now, caller: Caller = UNRESTRICTED
) -> op.Response.Explain.Role:
    """Explain a role. Raises NotFound if it has no frameworks and no policy."""
    return op.Response.Explain.Role(
        name=role,
        findings=map(
            Disclosure(c, caller, [role]).text, explain.role_findings(c, role, now, caller)
        ),
        standings=_messages(explain.role_standings(c, role)),
    )


def hide_others(response: op.Response.Explain, c: Cluster, view: Visibility) -> None:
    """Remove the standings and bare IDs of the frameworks and roles that are not visible."""
    if view.everything:
        return
    hidden = {key for key, each in c.frameworks.items() if not view.framework(each.info)}

    def mask(text: str) -> str:
        # A custom allocator's messages may have framework IDs without quotes.
        for framework_id in filter(text.__contains__, hidden):
            text = text.replace(framework_id, HIDDEN)
        return text

    for role in response.roles:
        role.findings[:] = [mask(each) for each in role.findings]
    for framework in response.frameworks:
        framework.findings[:] = [mask(each) for each in framework.findings]
        for refusal in framework.refusals:
            refusal.message = mask(refusal.message)
    entries: list[op.Response.Explain.Framework | op.Response.Explain.Role]
    entries = [*response.frameworks, *response.roles]
    for entry in entries:
        for index in reversed(range(len(entry.standings))):
            standing = entry.standings[index]
            if not view.role(standing.role) or standing.framework_id.value in hidden:
                del entry.standings[index]


def _messages(standings: Iterable[Standing]) -> list[op.Response.Explain.Standing]:
    return [_message(each) for each in standings]


def _message(each: Standing) -> op.Response.Explain.Standing:
    message = op.Response.Explain.Standing(
        role=each.role,
        share=each.share,
        weighted_share=each.weighted_share,
        weight=each.weight,
        position=each.position,
        contenders=each.contenders,
        priority=each.priority,
        held=_to_resources(each.held),
        guarantee=_to_resources(each.guarantee),
        limit=_to_resources(each.limit),
        lacking=_to_resources(each.lacking),
    )
    if each.framework_id:
        message.framework_id.value = each.framework_id
    return message


def _to_resources(amounts: Mapping[str, int]) -> tuple[pb.Resource, ...]:
    return Resources({name: milli for name, milli in amounts.items() if milli}).to_proto()
