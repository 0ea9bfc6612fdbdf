"""A shrinker that simplifies a failing scenario while it keeps failing in the same way."""

from dataclasses import MISSING, fields, is_dataclass, replace

from tests.kit.sharing.runner import run

_MARGIN_S = 12


def shrink(scenario, kind):
    """Return a scenario with a failure of this kind that no single step can simplify."""
    shorter = replace(scenario, length_s=int(run(scenario).failures[kind].at_s) + _MARGIN_S)
    if shorter.length_s < scenario.length_s and kind in run(shorter).failures:
        scenario = shorter
    while True:
        simpler = (each for each in _simpler(scenario) if _is_valid(each))
        found = next((each for each in simpler if kind in run(each).failures), None)
        if found is None:
            return scenario
        scenario = found


def _simpler(item):
    """Yield copies of a dataclass with one part removed or one field reset to its default."""
    for each in fields(item):
        value = getattr(item, each.name)
        if each.metadata.get("nested"):
            for index in range(len(value)):
                yield replace(item, **{each.name: value[:index] + value[index + 1 :]})
            for index, part in enumerate(value):
                for simpler in _simpler(part):
                    yield replace(
                        item, **{each.name: (*value[:index], simpler, *value[index + 1 :])}
                    )
        elif is_dataclass(value):
            yield from (replace(item, **{each.name: simpler}) for simpler in _simpler(value))
        elif each.default is not MISSING and value != each.default:
            yield replace(item, **{each.name: each.default})


def _is_valid(scenario):
    """Return whether a scenario keeps the rules that the generator follows."""
    roles = {each.role for each in scenario.policies}
    jobs = [job for each in scenario.frameworks for job in each.jobs]
    return (
        all(each.jobs for each in scenario.frameworks)
        and (not scenario.plan or all(each.role in roles for each in scenario.frameworks))
        and all(any(each.reserved) == bool(each.reserved_for) for each in scenario.agents)
        and all(max(job.run_s) <= job.limit_s for job in jobs)
        and all(job.gang or not (job.per_agent or job.rigid) for job in jobs)
    )
