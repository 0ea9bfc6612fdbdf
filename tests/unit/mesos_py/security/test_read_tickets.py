"""A ticket allows one read, at one agent, for a short time."""

import pytest

from mesos_py.security import read_tickets
from mesos_py.v1.agent_pb2 import ReadLogRequest

READ = ReadLogRequest(path="/archive/1//given", task_id={"value": "t"}, only_users=["ann"])
TICKET = read_tickets.issue("token", READ, 1000)


def test_ticket_is_valid_for_its_request():
    assert read_tickets.is_valid(TICKET, "token", READ, 1500)


@pytest.mark.parametrize(
    ("ticket", "token", "request_", "now_s"),
    [
        (TICKET, "token", READ, 1600),
        (TICKET, "other agent", READ, 1000),
        (TICKET, "token", ReadLogRequest(path=READ.path, task_id=READ.task_id), 1000),
        (f"9{TICKET}", "token", READ, 1000),
        ("é.x", "token", READ, 1000),
        (read_tickets.issue("", READ, 1000), "", READ, 1000),
    ],
)
def test_expired_or_altered_ticket_is_invalid(ticket, token, request_, now_s):
    assert not read_tickets.is_valid(ticket, token, request_, now_s)
