"""Test the validation of job files."""

import pytest

from frameworks.jobs.core.spec import parse_job
from mesos_py.errors import InvalidValue
from tests.kit.job_world.definitions import FULL_JOBS
from tests.kit.job_world.world import batch, service, system

PORT = {"name": "http"}
DAILY = {"cron": "@daily"}
INVALID = [
    ("name", {"type": "service", "command": "true"}),
    *(
        ("name", service(name))
        for name in ("", "a b", "/a", "a//b", "a/../b", "a:b", "a\n", "a" * 101)
    ),
    ("type", service(type="daemon")),
    ("command", {"name": "a", "type": "service"}),
    *(("command", service(command=each)) for each in ("", [], [1], "a\0")),
    *(("instances", service(instances=each)) for each in (-1, 1.5, True, "2", 10_001)),
    ("instances", batch(instances=100_001)),
    *(("cpus", service(cpus=each)) for each in (-1, float("nan"), "many")),
    ("instances", service(instances=10_000, ports=[PORT], labels={"a": "x" * 2000})),
    ("mem", service(mem="lots")),
    ("gpus", service(gpus=0.5)),
    ("resources", service(resources={"cpus": 1})),
    ("role", service(role="a b")),
    ("env", service(env={"A=B": "c"})),
    ("env", service(env={"A": 1})),
    ("uris", service(uris=[{"extract": True}])),
    ("uris", service(uris=["upload:xyz"])),
    ("docker", service(docker={"privileged": True})),
    ("mounts", service(mounts=["/a:/b"])),
    ("mounts", service(image="a", mounts=["/a"])),
    ("secret_files", service(secret_files={"../key": "key"})),
    ("kill_grace", service(kill_grace="soon")),
    ("after", service(after=[f"job{number}" for number in range(33)])),
    ("replace_after", service(volume="db", replace_after="1m")),
    ("volume", service(volume="db", instances=2)),
    ("require.rack", service(require={"rack": "("})),
    ("max_per.rack", service(max_per={"rack": 0})),
    ("ports", service(ports=[PORT, PORT])),
    ("ports", service(ports=[{"name": "a-b"}, {"name": "a_b"}])),
    ("ports", service(ports=[{"name": f"p{number}"} for number in range(17)])),
    ("ports[0].host", service(ports=[PORT | {"host": 65536}])),
    ("ports[0].protocol", service(ports=[PORT | {"protocol": "sctp"}])),
    ("health", service(health={"http": "/"})),
    ("health", service(ports=[PORT], health={"http": "/", "tcp": True})),
    ("health.port", service(ports=[PORT], health={"tcp": True, "port": "admin"})),
    ("update", service(update={"surge": 0, "unavailable": 0})),
    ("update", service(volume="db", update={"surge": 1})),
    ("update", system(ports=[PORT | {"host": 31000}], update={"canary": 1})),
    ("update.promote", service(update={"promote": "later"})),
    ("retries", batch(retries=1001)),
    ("parallel", batch(parallel=0)),
    ("schedule", batch(schedule={})),
    ("schedule", batch(schedule=DAILY | {"every": "1h"})),
    *(
        ("schedule.cron", batch(schedule={"cron": each}))
        for each in ("* *", "0 0 30 2 *", "* * * * * *")
    ),
    ("schedule.every", batch(schedule={"every": "10ms"})),
    ("schedule.count", batch(schedule=DAILY | {"count": 2})),
    ("schedule.timezone", batch(schedule=DAILY | {"timezone": "Mars/Olympus"})),
    ("delete_after", batch(delete_after="1h", after=["a"])),
    ("delete_after", batch(schedule=DAILY, delete_after="1h")),
]
MISPLACED = [
    ("instance", service(instance=2)),
    ("canary", service(canary=1)),
    ("update.instances", service(update={"instances": 2})),
    ("docker.image", service(image="a", docker={"image": "a"})),
    ("schedule", service(schedule=DAILY)),
    ("drain", batch(drain="5s")),
    ("instances", system(instances=2)),
    ("max_per", system(max_per={"rack": 1})),
]


@pytest.mark.parametrize("job", FULL_JOBS, ids=lambda job: job["name"])
def test_every_documented_field_is_accepted(job):
    spec = parse_job(job)

    assert (spec.name, spec.type) == (job["name"], job["type"])


@pytest.mark.parametrize(("field", "job"), INVALID)
def test_invalid_value_is_refused_by_field(field, job):
    with pytest.raises(InvalidValue) as raised:
        parse_job(job)

    assert raised.value.field.startswith(field)


@pytest.mark.parametrize(("field", "job"), MISPLACED)
def test_misplaced_field_is_refused_by_name(field, job):
    with pytest.raises(InvalidValue) as raised:
        parse_job(job)

    assert raised.value.field == field
