"""Check that any JSON is accepted or refused with an error, and never harms another job."""

import contextlib
import copy
import functools
import operator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from frameworks.jobs.core.spec import intake
from mesos_py.errors import Conflict, InvalidValue, NotFound, TooLarge
from tests.kit.job_world.definitions import FULL_JOBS, SECRETS
from tests.kit.job_world.world import World, batch, service

pytestmark = pytest.mark.long

AWKWARD = [
    *(None, True, 0, -1, 0.0001, 1.5, 2**31, 2**64, 10**400, 1e308, float("inf"), float("nan")),
    *("", " ", "\0", "\ud800", "\x1b[2J", "²", "a=b", "..", "/", "*", "(", "{", "{0}", "x" * 5000),
    *("0s", "1ns", "-1s", "1e400s", "99999999999d", "9999weeks", "never", "9" * 5000, "1e30GB"),
    *("0 0 30 2 *", "* * * * * *", "0001-01-01T00:00:00", "9999-12-31T23:59:59", "Europe"),
    *("7", "5m", "1 min", "0%", "25%", "1:00:00", "TRUE", "utc", "@", "9-0/0 7-0 ? 13-1 7-0/99"),
    *([], {}, [[]], [{}], [None], [""], {"": ""}, {"\ud800": "a"}, {"a": {}}, {"ports": 1}),
]
JSON = st.recursive(
    st.sampled_from(AWKWARD) | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=4,
)
COMMON = {"if_version": 1, "request_id": "id"}
REQUESTS = [
    *(("/jobs", {"job": job, "secrets": SECRETS, "dry_run": False}) for job in FULL_JOBS),
    ("/jobs", {"job": service(), "defaults": {"role": "a", "user": "b"}, "dry_run": True}),
    ("/jobs/web:scale", {"instances": 2, **COMMON}),
    ("/jobs/web:rollback", {"version": 1}),
    ("/jobs/work:start", {"env": {"A": "b"}, **COMMON}),
    ("/jobs/work:start", {"scheduled_time": "2027-01-01"}),
    ("/jobs/work:start", {"repeat": 1}),
    *((f"/jobs/web:{action}", COMMON) for action in ("restart", "promote", "stop")),
]
QUERIES = [("/jobs/web", "limit"), ("/jobs/web:export", "version")]
QUERIES += [("/endpoints", key) for key in ("job", "port", "after", "format")]
REFUSALS = (InvalidValue, Conflict, NotFound, TooLarge)


def paths(value):
    """Yield the path of every part of a JSON value."""
    yield ()
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield from ((key, *rest) for rest in paths(value[key]))


def replaced(document, path, value):
    root = [copy.deepcopy(document)]
    *parents, last = (0, *path)
    functools.reduce(operator.getitem, parents, root)[last] = value
    return root[0]


def mutations(document):
    return st.builds(replaced, st.just(document), st.sampled_from(list(paths(document))), JSON)


def check_request(path, body):
    """Check the effects of a request, and return whether it was accepted."""
    world = World(0, checked=False)
    world.add_host(8, "licenses:4", rack="a")
    for job in (service("bystander"), service(), batch()):
        world.apply(job)
    world.run_for(0.1)
    before = dict(world.shell.records)

    try:
        world.request("POST", path, body)
    except REFUSALS:
        assert world.shell.records == before
        return False

    world.run_for(1)
    world.fail_over()
    world.run_for(5)
    for name in world.names():
        world.request("GET", f"/jobs/{name}")
        world.request("GET", f"/jobs/{name}:history")
    assert world.status("bystander")["ready"] == len(world.launches("bystander")) == 1
    return True


@given(JSON | st.sampled_from(FULL_JOBS).flatmap(mutations))
def test_any_document_yields_a_spec_or_invalid_value(document):
    with contextlib.suppress(InvalidValue):
        clean, spec, _ = intake.read(document)
        intake.doubts(clean, spec)
        assert intake.read(clean) == (clean, spec, [])


def test_unchanged_requests_are_applied_without_harming_another_job():
    refused = [path for path, body in REQUESTS if not check_request(path, body)]
    # The service has no canary.
    assert refused == ["/jobs/web:promote"]


@given(st.sampled_from(REQUESTS), st.data())
def test_any_body_is_applied_or_refused_without_a_change(route, data):
    path, body = route
    check_request(path, data.draw(mutations(body)))


@pytest.mark.extended
@pytest.mark.parametrize(("path", "body"), REQUESTS)
def test_every_awkward_value_in_every_field_is_applied_or_refused(path, body):
    for field in paths(body):
        for value in AWKWARD:
            changed = replaced(body, field, value)
            try:
                if field[:1] == ("job",):
                    intake.read(changed["job"])
            except InvalidValue:
                continue
            check_request(path, changed)


def test_awkward_queries_and_paths_are_answered_or_refused():
    world = World(1, checked=False)
    world.apply(service())

    for text in [each for each in AWKWARD if isinstance(each, str)]:
        for path, key in QUERIES:
            with contextlib.suppress(*REFUSALS):
                world.request("GET", path, **{key: text})
        for method in ("GET", "POST", "DELETE"):
            with contextlib.suppress(*REFUSALS):
                world.request(method, f"/jobs/{text}")
