"""Add past usage, the moving average set by `--usage-half-life`, to role and usage reports."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from master.api.operator.visibility import Visibility
from master.core.state.cluster import Cluster
from mesos_py.policy import ancestors
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.security.logins.names import account_of
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb


def by_role(c: Cluster, roles: Iterable[str], view: Visibility) -> dict[str, pb.PastUsage]:
    """Return the past usage of each of `roles`, or {} if `--usage-half-life` is not set."""
    if c.past_usage is None:
        return {}
    found = {role: pb.PastUsage(half_life_seconds=c.past_usage.half_life_s) for role in roles}
    sums: dict[str, Counter[str]] = {role: Counter() for role in found}
    for (role, user), amounts in c.past_usage.published.items():
        for above in sums.keys() & ancestors(role):
            sums[above].update(amounts)
        if role in found and _sees_user(view, user):
            found[role].users.add(name=user, resources=Resources(amounts).to_proto())
    for role, message in found.items():
        message.resources.extend(Resources(dict(sums[role])).to_proto())
    return found


def add_to_report(c: Cluster, report: history_pb2.Usage, by: str, view: Visibility) -> None:
    """Add the past usage that the caller may view to each role or user row of a report."""
    if c.past_usage is None:
        return
    report.usage_half_life_seconds = c.past_usage.half_life_s
    sums: dict[str, Counter[str]] = {row.name: Counter() for row in report.rows}
    for (role, user), amounts in c.past_usage.published.items():
        name = (account_of(user) or user) if by == "user" else role
        if name in sums and _sees_user(view, user):
            sums[name].update(amounts)
    for row in report.rows:
        row.past_usage.extend(Resources(dict(sums[row.name])).to_proto())


def _sees_user(view: Visibility, user: str) -> bool:
    return view.everything or view.caller.may(Action.VIEW_FRAMEWORKS, user)
