"""The decoding of forwarded requests."""

import asyncio

import pytest

from frameworks.jobs.core import api
from frameworks.jobs.service.shell import Shell
from master.jobs.requests import Requests
from mesos_py.base.clock import SystemClock
from mesos_py.errors import InternalError, InvalidValue, NotFound
from mesos_py.model.job_requests import content_of, raw_request
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.v1.jobs_pb2 import Input


def post(body, path="/jobs/v1/jobs"):
    message = Input(acls="{}", requests=[{"request": raw_request("POST", path, {}, body)}])
    (reply,) = Shell(message, SystemClock(), lambda: "0" * 8).run_round(message).replies
    return content_of(reply.response)


@pytest.mark.parametrize(
    ("rest", "reason"),
    [
        (b"", "not valid JSON"),
        (b"[" * 100_000, "levels deep"),
        (b'"\xff"]', "UTF-8"),
        (b'"\\ud800"]', "UTF-8"),
        (b'{"a": 1, "a": 2}]', "twice"),
    ],
    ids=["truncated", "nested", "binary", "surrogate", "duplicate"],
)
def test_malformed_body_is_refused_without_echoing_it(rest, reason):
    with pytest.raises(InvalidValue, match=reason) as caught:
        post(b'["hunter2", ' + rest)
    assert "hunter2" not in repr(caught.value)


def test_path_outside_the_api_is_not_found():
    with pytest.raises(NotFound, match="/jobs/v1x"):
        post(b"", "/jobs/v1x")


def test_bug_in_a_request_is_reported_without_ending_the_scheduler(monkeypatch):
    monkeypatch.setattr(api, "handle", lambda *_: 1 / 0)
    with pytest.raises(InternalError, match="see the master's log"):
        post(b"")


async def test_equal_event_polls_of_a_principal_share_a_round_and_a_reply():
    requests, message = Requests(lambda: None), Input(acls="{}")
    poll = raw_request("GET", "/v2/events", {"after": "expired"}, b"")
    callers = [Caller(Policy(), Login(name)) for name in ("ann", "ann", "bob")]
    waiting = asyncio.gather(*(requests.submit(each, poll) for each in callers))
    await asyncio.sleep(0)

    requests.fill(message)
    replies = Shell(message, SystemClock(), lambda: "0" * 8).run_round(message).replies

    assert [each.ids for each in replies] == [[1, 2], [3]]
    for each in replies:
        requests.answer(each)
    assert [each.status for each in await waiting] == [410] * 3
