"""Check that import drops no field silently, and accepts or refuses any JSON."""

import functools
import json
import operator
import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from frameworks.jobs.cli.toml_output import as_toml
from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.marathon.convert import apps
from frameworks.jobs.marathon.convert.report import Report
from tests.kit.job_import import SAMPLES, Converted, sample
from tests.property.jobs.test_inputs import AWKWARD, JSON

STATE = {*apps.READ_ONLY, "activeRuns", "historySummary", "nextRunAt"}


def nodes(value, path=()):
    """Yield the path and value of everything but the source cluster's state."""
    yield path, value
    if isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            if key not in STATE:
                yield from nodes(each, (*path, key))


PLACES = [(name, path) for name in SAMPLES for path, _ in nodes(sample(name))]


def changed(name, path, value):
    root = [sample(name)]
    *parents, last = (0, *path)
    functools.reduce(operator.getitem, parents, root)[last] = value
    return root[0]


def other_value(value):
    if isinstance(value, bool):
        return not value
    if isinstance(value, int | float):
        return value / 2 if 0 < value <= 1 else value + 1
    return f"{value or ''}1"


@pytest.mark.long
@pytest.mark.parametrize("name", SAMPLES)
def test_changing_any_value_changes_a_job_or_is_reported(name):
    before = Converted(sample(name))
    for path, value in nodes(sample(name)):
        if value and isinstance(value, dict | list):
            continue
        after = Converted(changed(name, path, other_value(value)))
        steps = [f"[{key}]" if isinstance(key, int) else f".{key}" for key in path]
        warned = tuple(f".{field}" for each in after.warned for field in each.split(", "))
        is_warned = any("".join(part).endswith(warned) for part in (steps, steps[:-1]))
        assert is_warned or (after.jobs, after.text) != (before.jobs, before.text), path


@pytest.mark.parametrize("name", SAMPLES)
def test_unknown_key_at_any_depth_is_refused_or_kept_as_data(name):
    for path, value in nodes(sample(name)):
        if isinstance(value, dict) and value:
            result = Converted(changed(name, (*path, "surprise"), "hunter2"))
            is_data = path[-1:] in (("env",), ("labels",))
            assert "surprise" in str(result.jobs if is_data else result.refused), path
            assert "hunter2" not in result.text


def check_any_value(name, path, value):
    content = changed(name, path, value)
    result = Converted(content)
    if result.refused:
        result = Converted(content, *result.refused)
    for job in () if result.refused else result.jobs:
        assert tomllib.loads(as_toml(job).encode().decode()) == job
        parse_job(job)
    if name == "marathon-app":
        normal, report = apps.read_app(content, Report()), Report()
        stored = json.dumps(normal, allow_nan=False, ensure_ascii=False).encode()
        assert apps.read_app(json.loads(stored), report) == normal
        assert not report.refusals
        assert all(0 <= each < 2**31 for _, each in nodes(normal) if isinstance(each, int | float))


@given(st.sampled_from(PLACES), JSON)
def test_any_value_is_refused_or_gives_a_valid_job_file(place, value):
    check_any_value(*place, value)


@pytest.mark.extended
@pytest.mark.parametrize("position", range(len(AWKWARD)))
def test_awkward_value_in_every_field_is_refused_or_gives_a_valid_job_file(position):
    for place in PLACES:
        check_any_value(*place, AWKWARD[position])
