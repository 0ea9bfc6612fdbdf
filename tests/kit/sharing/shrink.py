"""A shrinker that simplifies a failing scenario while it keeps breaking the same rule."""

from dataclasses import MISSING, fields, is_dataclass, replace

from tests.kit.sharing.runner import run

# The generator chooses these to agree with the rest of the scenario.
_KEPT = ("length_s", "steady", "repeats", "host", "half_life_s", "racks")


def shrink(result):
    """Return the result of a scenario that no single step can simplify further."""
    while True:
        before, index = result, 0
        # Continue after each success, because the steps before it will mostly fail again.
        while index < len(steps := list(filter(_is_valid, _simpler(result.scenario)))):
            simpler = run(steps[index])
            if simpler.violation and simpler.violation.rule == result.violation.rule:
                result = simpler
            else:
                index += 1
        if result is before:
            return result


def _simpler(item):
    """Yield copies of a dataclass with one part removed, or one field made simpler."""
    for each in fields(item):
        value = getattr(item, each.name)
        if each.name in _KEPT:
            continue
        if each.default is not MISSING and value != each.default:
            yield replace(item, **{each.name: each.default})
        if each.name == "count" and value > 1:
            yield from (replace(item, count=count) for count in {value // 2, value - 1})
        elif each.name == "run_s" and len(value) > 1:
            yield replace(item, run_s=value[:1])
        elif each.name == "agents":
            yield replace(item, agents=value[:-1])
        elif each.name in ("jobs", "roles", "faults", "windows"):
            for index in range(len(value)):
                yield replace(item, **{each.name: value[:index] + value[index + 1 :]})
            for index, part in enumerate(value):
                for simpler in _simpler(part):
                    parts = *value[:index], simpler, *value[index + 1 :]
                    yield replace(item, **{each.name: parts})
        elif is_dataclass(value):
            yield from (replace(item, **{each.name: simpler}) for simpler in _simpler(value))


def _is_valid(scenario):
    """Return whether a scenario keeps the rules that the generator follows."""
    jobs, hosts = scenario.jobs, range(len(scenario.agents))
    return bool(
        jobs
        and hosts
        and all(max(job.run_s) <= job.limit_s and job.min_ready <= job.count for job in jobs)
        and all(max(job.run_s) < float("inf") for job in jobs if job.repeats)
        and all(each.host is None or each.host in hosts for each in scenario.faults)
        and (scenario.plan or not any(each.lend or each.borrow for each in scenario.roles))
        and all(any(each.guarantee) or each.hosts for each in scenario.roles if each.lend)
        and all(set(each.hosts) <= set(hosts) for each in (*scenario.roles, *scenario.windows))
        and (scenario.plan or not any(each.hosts for each in scenario.roles))
        and all(each.role or not each.size for each in scenario.windows)
        and all(each.user for each in scenario.faults if each.spares_master)
        and all(job.gang for job in jobs if job.same)
        and (not scenario.steady or _is_steady(scenario))
    )


def _is_steady(scenario):
    jobs = scenario.jobs
    slots = sum(each[0] for each in scenario.agents) // jobs[0].size[0]
    return (
        len({job.size for job in jobs}) == 1
        and all(job.repeats or job.preemptible for job in jobs)
        # The master has to assume that a scheduler without needs wants everything.
        and all(job.count > slots for job in jobs if job.scheduler == "no-needs")
    )
