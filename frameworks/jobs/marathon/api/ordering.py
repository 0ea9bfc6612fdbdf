"""Order the apps of a deployment by their dependencies and those of their groups."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter

from frameworks.jobs.core.state.records import Version
from frameworks.jobs.marathon.api.calls import invalid
from frameworks.jobs.marathon.api.group_store import Record, is_within, parents
from mesos_py.errors import InvalidValue


def steps(
    names: Sequence[str],
    apps: Mapping[str, Version],
    groups: Mapping[str, Record],
    changed_groups: Iterable[str],
    *,
    strict: bool,
) -> dict[str, int]:
    """Return each named app's deployment step: the length of its longest dependency chain.

    Chains also lead through apps that do not change. A cycle raises Refusal if `strict`, and
    otherwise leaves the apps unordered.
    """
    if not (any(g.dependencies for g in groups.values()) or any(apps[n].spec.after for n in names)):
        return {}
    graph = _graph([*names, *(f"/{each}" for each in changed_groups)], apps, groups)
    depths: dict[str, int] = {}
    try:
        for node in TopologicalSorter(graph).static_order():
            depths[node] = max((depths[each] for each in graph[node]), default=0) + (node in apps)
    except CycleError as error:
        if not strict:
            return {}
        cycle = " -> ".join(f"/{each}" for each in reversed(error.args[1]) if each in apps)
        raise invalid([InvalidValue("dependencies", cycle, "form a cycle")]) from None
    used = sorted({depths[name] for name in names})
    return {name: used.index(depths[name]) for name in names}


def _graph(
    queue: list[str], apps: Mapping[str, Version], groups: Mapping[str, Record]
) -> dict[str, list[str]]:
    """Build the dependency graph that is reachable from `queue`.

    Each node maps to the nodes that it waits for. The node "/x" stands for the app x, or for all
    apps in the group x.
    """
    members = defaultdict(list)
    for name in apps:
        for path in (name, *parents(name)):
            members[f"/{path}"].append(name)

    def targets(name: str) -> list[str]:
        found = [f"/{e}" for p in parents(name) if p in groups for e in groups[p].dependencies]
        for each in apps[name].spec.after:
            if is_within(name, each):
                # An app that depends on its own group waits for the other members.
                found += [other for other in members[f"/{each}"] if other != name]
            else:
                found.append(f"/{each}")
        return found

    graph: dict[str, list[str]] = {}
    while queue:
        if (node := queue.pop()) not in graph:
            graph[node] = targets(node) if node in apps else members[node]
            queue += graph[node]
    return graph
