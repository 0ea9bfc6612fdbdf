"""Job records of every format are still read in full."""

import json
import re

import pytest

from frameworks.jobs.core.state.store import FORMAT
from frameworks.jobs.marathon.api.adapter import Adapter
from frameworks.jobs.marathon.api.calls import Call
from mesos_py.security.caller import UNRESTRICTED
from tests.compat.release import versions_since
from tests.compat.retention import assert_retains, load
from tests.compat.samples import FIXTURES
from tests.kit.job_world.invariants import SECRET
from tests.kit.job_world.marathon import Marathon

# One file for each format, and one written by each release that has jobs.
FILES = [
    *(f"job-records-format-{number}.json" for number in range(1, FORMAT + 1)),
    *(f"{version}/jobs/records.json" for version in versions_since("0.3.0")),
]


@pytest.fixture(params=FILES)
def stored(request):
    return load(FIXTURES / request.param)


@pytest.fixture
def world(stored):
    world = Marathon(0, start_wall_s=stored["time"])
    world.shell.stop()
    world.shell.records = {key: value.encode() for key, value in stored["records"].items()}
    world.shell.start()
    return world


def test_stored_jobs_are_reported_as_when_they_were_written(world, stored):
    child = stored["replies"]["/jobs/child"]
    for run in (child["last_run"], *child["runs"]):
        if run["scheduled_time"] is None:
            # The migration gives a dependent run the time of its trigger, as the scheduler does.
            run["scheduled_time"] = int(stored["replies"]["/jobs/array"]["runs"][0]["start_time"])
    for path, reply in stored["replies"].items():
        assert_retains(world.shell.peek(path), reply)
    for path, reply in stored.get("marathon", {}).items():
        core = world.shell.load()
        found = Adapter(core.state).handle(Call(core, UNRESTRICTED, "GET", f"/v2{path}", {}))
        text = json.dumps(reply)
        if not any('"backoff":' in record for record in stored["records"].values()):
            # Before jobs had this field, they doubled the delay but reported Marathon's factor.
            text = text.replace('"backoffFactor": 1.15', '"backoffFactor": 2.0')
        # One job leaves `health.grace` at its default, which was 30 s up to release 0.4.0.
        text = re.sub(r'"gracePeriodSeconds": 30\b', '"gracePeriodSeconds": 120', text)
        assert_retains(json.loads(found.body), json.loads(text))


def test_stored_services_get_service_ports_and_the_current_format(world):
    world.run_for(1)

    assert world.app("shop/web")["container"]["portMappings"][0]["servicePort"] == 80
    assert world.shell.records["jobs/format"] == str(FORMAT).encode()


def test_stored_jobs_resume_with_their_secrets_and_progress(world):
    for _ in range(2):
        world.add_host(16, "licenses:4", rack="a")

    world.run_for(20)

    assert [each.env["TOKEN"] for each in world.alive("shop/web")] == [SECRET] * 3
    assert [(each.index, each.env["DAY"]) for each in world.alive("slow")] == [(1, "monday")]
    assert world.launches("array") == world.launches("child") == world.launches("removed") == []


@pytest.mark.parametrize("number", range(1, FORMAT + 1))
def test_fixture_has_the_format_that_its_name_says(number):
    records = load(FIXTURES / f"job-records-format-{number}.json")["records"]
    assert records["jobs/format"] == str(number)
