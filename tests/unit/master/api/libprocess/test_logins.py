"""CRAM-MD5 exchanges, and the choice of the address to connect back to."""

import hmac
import json

import pytest

from master.api.libprocess import logins as module
from master.api.libprocess.callbacks import Peer, callback_address, parse_networks
from master.api.libprocess.logins import MAX_FAILURES, TIMEOUT_S, Logins
from mesos_py.errors import InvalidValue, Unauthenticated, Unavailable
from mesos_py.http.libprocess.framing import parse_pid
from mesos_py.security.authenticator import Authenticator
from mesos_py.security.guard import Guard, Realm

SECRETS = json.dumps({"credentials": [{"principal": "ann lee", "secret": "s3cret"}]})


def peer(name: str, source_ip: str = "10.0.0.2") -> Peer:
    pid = parse_pid("pid", f"{name}@10.0.0.2:4000")
    return Peer(pid, source_ip, pid.address, "master@10.0.0.1:5050")


CLIENT, SCHEDULER = peer("authenticatee(1)"), peer("scheduler")


def answer(logins, client=CLIENT, secret="s3cret", name="ann lee", now_s=0.0) -> bytes:
    logins.begin(client, SCHEDULER.pid, now_s)
    challenge = logins.challenge(client, "CRAM-MD5", now_s)
    return f"{name} {hmac.new(secret.encode(), challenge, 'md5').hexdigest()}".encode()


@pytest.fixture
def guard():
    return Guard(None, [Realm.FRAMEWORKS], SECRETS)


@pytest.fixture
def logins(guard):
    return Logins(guard)


def test_cram_md5_accepts_the_rfc_2195_example():
    login = Authenticator(keys={"tim": "tanstaaftanstaaf"}).cram_md5(
        b"<1896.697170952@postoffice.reston.mci.net>", b"tim b913a602c7eda7a495b4e6e7334d3890"
    )
    assert login[:2] == ("tim", "cram-md5")


def test_login_is_bound_to_one_scheduler_and_address_and_expires(logins):
    logins.verify(CLIENT, answer(logins), 0)
    assert logins.caller(SCHEDULER, TIMEOUT_S - 1).principal == "ann lee"
    for other, now_s in [(CLIENT, 0), (peer("scheduler", "10.0.0.3"), 0), (SCHEDULER, TIMEOUT_S)]:
        with pytest.raises(Unauthenticated, match="is not authenticated"):
            logins.caller(other, now_s)


@pytest.mark.parametrize(("name", "secret"), [("ann lee", "wrong"), ("nobody", ""), ("", "")])
def test_wrong_credentials_are_rejected_and_counted(logins, guard, name, secret):
    with pytest.raises(Unauthenticated, match="invalid credentials"):
        logins.verify(CLIENT, answer(logins, name=name, secret=secret), 0)
    assert guard.failed_logins == 1


def test_cram_md5_challenge_allows_one_response_from_one_address(logins):
    response = answer(logins)
    with pytest.raises(InvalidValue, match="no unanswered challenge"):
        logins.verify(peer("authenticatee(1)", "10.0.0.3"), response, 0)
    logins.verify(CLIENT, response, 0)
    with pytest.raises(InvalidValue, match="no unanswered challenge"):
        logins.verify(CLIENT, response, 0)
    answer(logins)
    with pytest.raises(Unauthenticated):
        logins.verify(CLIENT, response, 0)


def test_out_of_order_authentication_steps_are_rejected(logins):
    with pytest.raises(InvalidValue, match="no authentication in progress"):
        logins.challenge(CLIENT, "CRAM-MD5", 0)
    logins.begin(CLIENT, SCHEDULER.pid, 0)
    with pytest.raises(InvalidValue, match="mechanism: 'PLAIN'"):
        logins.challenge(CLIENT, "PLAIN", 0)
    with pytest.raises(InvalidValue, match="no unanswered challenge"):
        logins.verify(CLIENT, b"ann lee " + hmac.new(b"s3cret", b"", "md5").hexdigest().encode(), 0)


def test_repeated_login_failures_block_an_address_temporarily(logins):
    early = peer("authenticatee(2)")
    prepared = answer(logins, early)
    for _ in range(MAX_FAILURES):
        with pytest.raises(Unauthenticated):
            logins.verify(CLIENT, answer(logins, secret="wrong"), 0)
    with pytest.raises(Unavailable, match="10 logins from this address failed"):
        answer(logins)
    with pytest.raises(Unavailable):
        logins.verify(early, prepared, 0)
    assert answer(logins, peer("authenticatee(1)", "10.0.0.3"))
    logins.verify(CLIENT, answer(logins, now_s=TIMEOUT_S), TIMEOUT_S)


def test_oldest_pending_login_is_dropped_at_the_limit(logins, monkeypatch):
    monkeypatch.setattr(module, "MAX_ENTRIES", 2)
    responses = {name: answer(logins, peer(name)) for name in "abc"}
    logins.verify(peer("b"), responses["b"], 0)
    with pytest.raises(InvalidValue):
        logins.verify(peer("a"), responses["a"], 0)


@pytest.mark.parametrize("realm", Realm)
def test_libprocess_login_is_required_by_framework_or_http_framework_authentication(realm):
    required = Logins(Guard(None, [realm], SECRETS)).required
    assert required == (realm in (Realm.FRAMEWORKS, Realm.HTTP_FRAMEWORKS))


def test_libprocess_credentials_are_ignored_unless_required():
    logins = Logins(Guard())
    logins.verify(CLIENT, answer(logins), 0)
    assert logins.caller(SCHEDULER, 0).principal is None


@pytest.mark.parametrize(
    ("networks", "expected"),
    [((), "10.9.9.9"), (["10.1.0.0/16"], "10.9.9.9"), (["10.1.0.0/16", "10.0.0.2"], "10.0.0.2")],
)
def test_master_connects_back_to_a_schedulers_source_ip_unless_its_claimed_ip_is_allowed(
    networks, expected
):
    assert callback_address(CLIENT.pid, "10.9.9.9", parse_networks(networks)) == (expected, 4000)


@pytest.mark.parametrize("text", ["host", "10.0.0.1/8", "::1"])
def test_invalid_libprocess_callback_networks_are_rejected(text):
    with pytest.raises(InvalidValue, match=f"--v0-callback-networks: '{text}'"):
        parse_networks([text])
