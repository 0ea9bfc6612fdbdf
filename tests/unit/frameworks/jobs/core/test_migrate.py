"""Each step of the conversion of old job records."""

import json

import pytest

from frameworks.jobs.core.state import migrate, store
from master.registry import base
from mesos_py.errors import InvalidValue


def job(name, document=(), **parts):
    """Return the records of a job. Each of `parts` is a list of records of that kind."""
    parts = {"version": [{"document": dict(document)}]} | parts
    records = {f"jobs/job/{name}": {"name": name}}
    for kind, values in parts.items():
        records |= {f"jobs/job/{name}/{kind}/{n}": each for n, each in enumerate(values)}
    return records


def converted(values):
    """Return the changed records, after checking that a restart at any write gives the same."""
    records = {key: store.encode(each) for key, each in values.items()} | {store.FORMAT_KEY: b"3"}
    writes = list(migrate.changes(records).items())
    assert writes[-1] == (store.FORMAT_KEY, store.encode(store.FORMAT))
    for done in range(len(writes) + 1):
        assert list(migrate.changes(records | dict(writes[:done])).items()) == writes[done:]
    return {key.removeprefix("jobs/"): json.loads(data) for key, data in writes[:-1]}


def test_task_that_was_being_evicted_is_requeued():
    found = converted(job("a", attempt=[{"evicted": "web", "grace_s": 5}, {"index": 1}]))

    assert found == {"job/a/attempt/0": {"stopping": "requeued"}}


def test_cause_of_a_failure_is_taken_from_its_text():
    results = [
        {"message": "Out of memory: 2 GB"},
        {"message": "cannot open the output file"},
        {"message": "cannot reach the agent", "cause": "lost"},
        {"message": "exited with status 1"},
    ]
    values = {f"jobs/submissions/record/7/{n}": each for n, each in enumerate(results)}

    found = converted(values | job("a", attempt=[{"note": "Out of memory"}]))

    assert [each.get("cause") or each["note_cause"] for each in found.values()] == [
        "memory",
        "error",
        "memory",
    ]


def test_marathon_backoff_moves_into_the_job_within_its_ranges():
    version = {"document": {}, "annotations": {"backoffSeconds": 0, "backoffFactor": 1.5}}

    (found,) = converted(job("a", version=[version])).values()

    assert found["document"]["backoff"] == {"delay": "0.1s", "factor": 1.5, "max_delay": "300s"}


def test_dependent_run_gets_the_time_of_the_run_that_triggered_its_chain():
    nights = [{"start_s": 101, "scheduled_s": 100}, {"start_s": 201, "scheduled_s": 200}]
    values = job("load", run=nights) | job("clean", {"after": ["load"]}, run=[{"start_s": 150}])
    values |= job("train", {"after": ["clean"]}, run=[{"start_s": 50}, {"start_s": 250}])

    found = {key: each["scheduled_s"] for key, each in converted(values).items()}

    assert found == {"job/clean/run/0": 100, "job/train/run/1": 200}


def test_apps_of_a_deployment_get_steps_in_the_order_of_their_dependencies():
    def app(name, *after, deployment="d"):
        return job(name, {"after": after}, update=[{"deployment": deployment}])

    values = app("db") | app("api", "db") | app("web", "api") | app("own", "db", deployment="e")

    found = {key: each["step"] for key, each in converted(values).items()}

    assert found == {"job/api/update/0": 1, "job/web/update/0": 2}


@pytest.mark.parametrize(
    ("records", "problem"),
    [
        ({store.FORMAT_KEY: store.encode(store.FORMAT + 1)}, "upgrade the master"),
        ({store.FORMAT_KEY: b"3", "jobs/job/a": b"{"}, "is not a valid job record"),
        ({store.FORMAT_KEY: b"3", "jobs/job/a": b"[]"}, "has an invalid job record"),
    ],
)
def test_newer_or_damaged_records_are_refused(records, problem):
    with pytest.raises(InvalidValue, match=problem):
        migrate.changes(records)


def test_new_job_record_format_comes_with_a_new_registry_format():
    """The registry's migration takes the backup and locks out the previous release for both."""
    assert {14: 9}[store.FORMAT] <= base.FORMAT
