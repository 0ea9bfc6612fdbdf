"""The retries and errors of JobClient."""

import json
from unittest.mock import Mock

import pytest

from frameworks.jobs.client import JobClient
from mesos_py import errors
from mesos_py.model.job_requests import error_response, json_response


@pytest.fixture
def operator(monkeypatch):
    made = Mock()
    monkeypatch.setattr("frameworks.jobs.client.connection.JsonClient", Mock(return_value=made))
    return made


def test_change_is_repeated_with_the_same_request_id(operator):
    operator.call_jobs.side_effect = [errors.Unavailable("lost"), json_response("done")]
    assert JobClient().request("POST", "/jobs/a:start") == "done"
    first, second = (json.loads(each.args[0].body) for each in operator.call_jobs.call_args_list)
    assert first["request_id"] == second["request_id"]


def test_master_that_was_never_reached_is_not_retried(operator):
    operator.execute.side_effect = [errors.MasterUnreachable("refused")]
    with pytest.raises(errors.MasterUnreachable):
        JobClient().request("GET", "/jobs")


@pytest.mark.parametrize(
    "error",
    [
        errors.InvalidValue("cpus", float("nan"), "must be finite"),
        errors.NotFound("job", "web"),
        errors.Refused("no"),
        errors.Unavailable("busy"),
    ],
)
def test_error_reply_is_raised_with_its_class_and_message(operator, error):
    operator.call_jobs.return_value = error_response(error)
    with pytest.raises(errors.MesosPyError) as caught:
        JobClient(election_timeout_s=0).request("GET", "/jobs")
    assert (type(caught.value), str(caught.value)) == (type(error), str(error))
