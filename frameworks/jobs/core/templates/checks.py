"""Check the jobs that a new version's templates name."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Set

from frameworks.jobs.core.spec.job import check_name
from frameworks.jobs.core.spec.templates import Template
from frameworks.jobs.core.state.records import Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.templates.inputs import visible
from mesos_py.errors import InvalidValue
from mesos_py.model.templates import RESTART


def check(s: State, version: Version) -> list[str]:
    """Refuse templates that would wait or restart forever. Return warnings about the others."""
    warnings, own = [], version.spec.name
    for position, template in enumerate(version.spec.task.templates):
        where = f"templates[{position}]"
        for name in sorted(template.jobs):
            other = visible(s, version, check_name(where, name))
            spec = version.spec if name == own else other.spec if other else None
            if spec is None:
                warnings.append(f"{where}: job {name!r} does not exist, so it has no endpoints")
            elif not spec.task.ports:
                warnings.append(f"{where}: job {name!r} has no ports, so it has no endpoints")
            else:
                named = {port for job, port in template.ports if job == name}
                for port in sorted(named - {each.name for each in spec.task.ports}):
                    warnings.append(f"{where}: job {name!r} has no port {port!r}")
        if own in _reachable(s, version, template, lambda each: each.required):
            reason = f"would wait for an endpoint of {own!r} before {own!r} starts"
            raise InvalidValue(
                where, template.name, f"{reason}; use endpoints(), which may be empty"
            )
        if own in _reachable(s, version, template, _restarts_on):
            reason = f"each restart of {own!r} would change this template and cause another restart"
            raise InvalidValue(
                where, template.name, f'{reason}; set on_change to a signal or "none"'
            )
    return warnings


def _restarts_on(template: Template) -> Set[str]:
    return template.jobs if template.on_change == RESTART else frozenset()


def _reachable(
    s: State, version: Version, first: Template, edges: Callable[[Template], Set[str]]
) -> Iterator[str]:
    queue, seen = list(edges(first)), set(edges(first))
    while queue:
        yield (name := queue.pop())
        job = visible(s, version, name)
        for template in job.spec.task.templates if job else ():
            queue += edges(template) - seen
            seen.update(edges(template))
