"""The tickets for sandbox downloads."""

from types import SimpleNamespace

import pytest

from master.console.downloads.tickets import MAX_TICKETS_PER_PRINCIPAL, TICKET_S, Downloads
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.v1.agent_pb2 import ReadLogRequest

FILE = ReadLogRequest(path="stdout")
ALICE, BOB, REVOKED = (Caller(Policy(), Login(name)) for name in ("alice", "bob", "revoked"))


@pytest.fixture
def downloads():
    return Downloads(SimpleNamespace(is_valid=lambda caller: caller is not REVOKED))


def test_ticket_works_once(downloads):
    key = downloads.issue(FILE, ALICE, 0)
    assert downloads.redeem(key, 1)[:2] == (FILE, ALICE)
    with pytest.raises(HttpRefusal):
        downloads.redeem(key, 1)


@pytest.mark.parametrize(("caller", "now_s"), [(ALICE, TICKET_S), (REVOKED, 0)])
def test_expired_ticket_or_revoked_login_is_refused(downloads, caller, now_s):
    with pytest.raises(HttpRefusal):
        downloads.redeem(downloads.issue(FILE, caller, 0), now_s)


def test_too_many_tickets_evict_only_the_callers_own(downloads):
    other = downloads.issue(FILE, BOB, 0)
    own = [downloads.issue(FILE, ALICE, 0) for _ in range(MAX_TICKETS_PER_PRINCIPAL + 1)]
    assert downloads.redeem(other, 0).caller is BOB
    with pytest.raises(HttpRefusal):
        downloads.redeem(own[0], 0)
