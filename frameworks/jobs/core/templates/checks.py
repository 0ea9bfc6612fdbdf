"""Validate the references to jobs in a new version's templates."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from frameworks.jobs.core.spec.job import check_reference
from frameworks.jobs.core.spec.templates import analyze
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Read, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.templates.inputs import may_read, visible
from mesos_py.errors import InvalidValue
from mesos_py.model.templates import RESTART


def check(s: State, version: Version) -> list[str]:
    """Reject templates that would wait or restart forever. Return warnings about lesser issues."""
    own = version.spec.name
    if first := _cycle(s, version, lambda each: each.is_required):
        reason = f"would wait for an endpoint of {own!r} before {own!r} starts"
        raise InvalidValue("templates", first, f"{reason}; use endpoints(), which may be empty")
    if first := _cycle(s, version, lambda each: each.template.on_change == RESTART):
        reason = f"each restart of {own!r} would change this template and cause another restart"
        raise InvalidValue("templates", first, f'{reason}; set on_change to a signal or "none"')
    return list(_warnings(s, version))


def _warnings(s: State, version: Version) -> Iterator[str]:
    for position, named in enumerate(analyze(version.document, version.spec.task.templates)):
        where = f"templates[{position}]"
        for name in sorted(named.jobs):
            other = visible(s, version, check_reference(where, name))
            is_self = naming.will_refer(s, version, name, version)
            spec = version.spec if is_self else other.spec if other else None
            if spec is None:
                yield f"{where}: job {name!r} does not exist, so it has no endpoints"
            elif not spec.task.ports:
                yield f"{where}: job {name!r} has no ports, so it has no endpoints"
            else:
                ports = {port for job, port in named.ports if job == name}
                for port in sorted(ports - {each.name for each in spec.task.ports}):
                    yield f"{where}: job {name!r} has no port {port!r}"


def _cycle(s: State, version: Version, counts: Callable[[Read], bool]) -> str:
    """Return the name of a template whose references lead back to its own job, or "".

    Only the references for which `counts` returns true are followed.
    """
    queue, seen = [(version, "")], set()
    for reader, origin in queue:
        for each in filter(counts, reader.reads):
            first = origin or each.template.name
            if naming.will_refer(s, reader, each.job, version):
                return first
            job = naming.referent(s, reader, each.job)
            if job is not None and job not in seen and may_read(s, version, job):
                seen.add(job)
                queue.append((job.current, first))
    return ""
