"""The typed calls of JobClient, against a scheduler without agents."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from frameworks.jobs.client import JobClient, Record, submissions, task_access
from frameworks.jobs.client.decoding import build
from frameworks.jobs.core.api.submissions import actions, queries
from mesos_py.base.address import Address
from mesos_py.errors import Conflict, Forbidden, InvalidValue, NotFound, Unavailable
from mesos_py.security.identity import Identity
from tests.unit.frameworks.jobs.cli.conftest import scheduler  # noqa: F401

ARRAY = {"command": "true", "instances": 500}
WEB = {"name": "web", "type": "service", "command": "true"}


@pytest.fixture
def client():
    with JobClient("127.0.0.1:1") as made:
        made.request = Mock(wraps=made.request)
        yield made


def test_long_selection_returns_each_record_once_with_short_queries(client, monkeypatch):
    monkeypatch.setattr(queries, "PAGE_RECORDS", 300)
    numbers = [client.submit(ARRAY).number for _ in range(2)]
    found = client.submissions(range(1, 3000)).submissions
    assert [(each.number, len(each.records)) for each in found] == [(n, 500) for n in numbers]
    assert all(len(str(call.args[2])) < 4096 for call in client.request.call_args_list)


def test_empty_selections_select_nothing(client):
    number = client.submit(ARRAY).number
    assert client.submissions([]).submissions == list(client.watch([])) == []
    assert client.cancel(number, []) == 0


def test_indices_are_sent_as_ranges(client):
    assert client.cancel(client.submit(ARRAY).number, [400, *range(300), 5]) == 301
    assert client.request.call_args.args[3] == {"indices": "0-299,400"}


def test_watch_outlasts_an_outage_and_ends_with_the_submission(client, monkeypatch):
    monkeypatch.setattr(submissions, "_OUTAGE_PAUSE_S", 0)
    client._mark_connected()
    changes = client.watch([client.submit(ARRAY).number])
    assert next(changes).state == "pending"
    client.cancel(1)
    client.request.side_effect = [Unavailable("away"), client.request("GET", "/submissions")]
    assert [each.state for each in changes] == ["cancelled"]


def test_wait_raises_for_a_timeout_or_an_unknown_number(client):
    with pytest.raises(TimeoutError):
        client.run(ARRAY, timeout_s=0)
    with pytest.raises(NotFound):
        client.wait(999)
    client.cancel(1)
    assert len(client.wait(1, timeout_s=0).records) == 500


def test_apply_combines_local_and_given_secrets(client, scheduler, monkeypatch):  # noqa: F811
    monkeypatch.setenv("LOCAL", "a")
    Path("key").write_text("k")
    job = WEB | {"secret_env": ["LOCAL", "GIVEN"], "secret_files": {"k": "key", "m": "absent"}}
    change = client.apply(job, secret_env={"GIVEN": "b", "MORE": "c"}, secret_files={"m": b"m"})
    assert not any("stored value" in text for text in change.warnings)
    assert scheduler.state.jobs["web"].current.secret_env == {
        "LOCAL": "a",
        "GIVEN": "b",
        "MORE": "c",
    }
    assert job["secret_env"] == ["LOCAL", "GIVEN"]
    assert not client.apply(client.export("web")).changed


def test_service_changes_are_typed_and_can_be_awaited(client):
    with pytest.raises(InvalidValue, match="dry run"):
        client.wait_for(client.apply(WEB, dry_run=True))
    with pytest.raises(TimeoutError, match="0/1 ready"):
        client.wait_for(client.apply(WEB), timeout_s=0)
    with pytest.raises(Conflict):
        client.scale("web", 3, if_version=7)
    client.scale("web", 3)
    assert [(job.name, job.instances) for job in client.jobs()] == [("web", 3)]
    restart = client.restart("web")
    assert client.status("web").update.version == restart.version
    assert client.wait_for(client.stop("web", grace_s=0)).succeeded
    assert not client.wait_for(restart).succeeded
    assert client.start("web").changed
    assert client.wait_for(client.delete("web")).succeeded


def test_keys_from_a_newer_master_are_skipped():
    assert build(Record, {"index": 0, "state": "pending", "new": 1}) == Record(0, "pending")


def master_at(**address):
    return {"get_master": {"master_info": {"address": address}}}


def test_task_variables_hold_no_private_key():
    operator, pem = Mock(), "-----BEGIN {0}-----\nAAAA\n-----END {0}-----"
    operator.identity.tls().ca = f"{pem.format('KEY')}\n{pem.format('CERTIFICATE')}".encode()
    operator.execute.return_value = master_at(port=8)
    found = task_access.variables("m:7", operator)
    assert list(found.values()) == ["https://m:8", pem.format("CERTIFICATE")]


def test_task_variables_hold_no_zookeeper_password():
    found = task_access.variables("zk://user:password@z:2181/m", Mock(identity=Identity()))
    assert list(found.values()) == ["zk://z:2181/m", ""]


def test_tasks_get_the_advertised_address_of_a_loopback_master():
    operator = Mock(leader=lambda: Address("localhost", 7), identity=Identity())
    operator.execute.return_value = master_at(hostname="m", ip="192.0.2.1")
    assert list(task_access.variables("localhost:7", operator).values()) == [
        "localhost:7,m:7,192.0.2.1:7",
        "",
    ]


def test_own_submission_needs_a_token():
    with pytest.raises(InvalidValue, match="MESOS_PY_JOB_TOKEN"):
        JobClient.for_own_submission({})


def test_listed_submission_takes_no_value_from_its_neighbour(client):
    jobs = [{"timeout": "1h"}, {}, {}, {"cpus": 2}]
    numbers = [client.submit({"command": "true", **each}).number for each in jobs]
    client.cancel(numbers[0])
    assert client.submissions().submissions == [client.submission(each) for each in numbers]


@pytest.mark.parametrize(("may_use_route", "requests"), [(True, 2), (False, 4)])
def test_cancel_many_returns_each_result_with_or_without_the_batch_route(
    client, monkeypatch, may_use_route, requests
):
    monkeypatch.setattr(submissions, "MAX_BATCH", 2)
    if not may_use_route:
        monkeypatch.setattr(actions, "handle_many", Mock(side_effect=Forbidden("a job's token")))
    first, second, third = (client.submit(ARRAY).number for _ in range(3))
    client.request.reset_mock()
    found = client.cancel_many({first: None, 9999: None, second: [0, 2], third: []})
    assert isinstance(found.pop(9999), NotFound)
    assert found == {first: 500, second: 2, third: 0}
    assert client.request.call_count == requests


def test_cancel_many_asks_for_each_job_if_the_caller_may_not_use_batches(client, monkeypatch):
    monkeypatch.setattr(actions, "handle_many", Mock(side_effect=Forbidden("a job's credential")))
    numbers = [client.submit(ARRAY).number for _ in range(2)]
    assert client.cancel_many(numbers) == dict.fromkeys(numbers, 500)


@pytest.mark.parametrize("other", [{"number": 1}, {"number": "2"}, {"number": 2, "index": 0}, 2])
def test_batch_with_a_malformed_entry_cancels_nothing(client, other):
    client.submit(ARRAY)
    with pytest.raises(InvalidValue):
        client.request("POST", "/submissions:cancel", body={"submissions": [{"number": 1}, other]})
    assert client.submission(1).state == "pending"
