"""Omit the metrics of the frameworks and roles that a caller may not view."""

from __future__ import annotations

from collections.abc import Iterable

from prometheus_client.metrics_core import Metric

from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller


def metrics_disclosure(c: Cluster, caller: Caller) -> Disclosure:
    """Return the frameworks and roles whose metrics the caller may read."""
    return Disclosure(c, metrics_reader(caller))


def metrics_reader(caller: Caller) -> Caller:
    """Return the caller whose view permissions apply to metrics."""
    # Treat a caller with unrestricted VIEW_CONTAINERS as a monitoring system that may read all
    # metrics. That is the only permission that `security issue --metrics` grants.
    return UNRESTRICTED if caller.may_all(Action.VIEW_CONTAINERS) else caller


def hide_series(families: Iterable[Metric], disclosure: Disclosure) -> None:
    """Remove the samples with a hidden `framework` or `role` label in place."""

    def is_visible(labels: dict[str, str]) -> bool:
        if "framework" in labels:
            return disclosure.framework(labels["framework"])
        return "role" not in labels or disclosure.role(labels["role"])

    for family in () if disclosure.everything else families:
        family.samples = [each for each in family.samples if is_visible(each.labels)]
