"""Metrics of the master's settings that protect tenants from each other."""

from __future__ import annotations

import functools
from typing import Final

from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from master.api.metrics.catalog import PREFIX
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.guard import REALM_FLAGS, Guard

HELP: Final = {
    "logins_required": "1 if schedulers, agents and operators must all log in",
    "default_deny": "1 if the ACLs deny whatever no rule allows",
    "default_role_tenants": "Principals other than administrators that may use the default role",
}


def protection_families(guard: Guard) -> list[Metric]:
    """Collect the metrics from the settings and the policy that `guard` enforces."""
    authorizer = guard.policy.authorizer
    values = {
        "logins_required": guard.realms.issuperset(REALM_FLAGS),
        "default_deny": not authorizer.permissive,
        "default_role_tenants": count_default_role_tenants(authorizer),
    }
    return [GaugeMetricFamily(PREFIX + name, HELP[name], value=values[name]) for name in HELP]


@functools.lru_cache(maxsize=1)
def count_default_role_tenants(authorizer: Authorizer) -> int:
    """Count the tenants named in the ACLs that may use the default role `*`."""
    named = {
        name
        for action in (Action.REGISTER_FRAMEWORKS, Action.RUN_TASKS)
        for rule in authorizer.rules.get(action, ())
        for name in rule.principals.values or ()
    }
    return sum(
        authorizer.decide(name, Action.REGISTER_FRAMEWORKS, "*").allowed
        and not authorizer.is_administrator(name)
        for name in named
    )
