"""A client's login, against a login host that the test plays."""

import datetime
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from mesos_py.cli.main import run
from mesos_py.cli.options import naming_the_default
from mesos_py.errors import InvalidValue, MasterUnreachable, Refused, Unavailable
from mesos_py.operator import OperatorClient
from mesos_py.security.defaults import Defaults, default_master
from mesos_py.security.directory import ca
from mesos_py.security.identity import Identity
from mesos_py.security.joining import requests
from mesos_py.security.logins import client, lookup, store
from mesos_py.security.tls import certificates

HOUR, DAY = 3600, datetime.timedelta(1)


class LoginHost:
    def __init__(self, directory):
        self.socket, self.authority = directory / "socket", ca.new_authority(9 * DAY)
        self.now_s, self.asked, self.error, self.role = time.time(), 0, None, "lab"
        self.socket.touch()

    def answer(self, _, key, **__):
        self.asked += 1
        public = requests.parse_public_key(key.decode())
        leaf = certificates.certify(self.authority, public, "@ann", (), ca.now(), DAY)
        pems = (certificates.pem_of(each).decode() for each in (leaf, self.authority.certificate))
        answer = client.Answer(*pems, "m1:5060,m2:5060", self.role, "ann", 24 * HOUR)._asdict()
        return b"Welcome! \xff" + client.encode_answer(self.error or answer) + b"Goodbye\n"


@pytest.fixture
def host(tmp_path, monkeypatch):
    made = LoginHost(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv(lookup.SOCKET_VARIABLE, str(made.socket))
    monkeypatch.setattr(lookup, "_named", [])
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(store, "time", SimpleNamespace(time=lambda: made.now_s))
    monkeypatch.setattr(client, "ask_socket", made.answer)
    monkeypatch.setattr(client, "ask_over_ssh", made.answer)
    monkeypatch.setattr(OperatorClient, "version", lambda _: None)
    return made


def test_program_that_runs_for_days_renews_twice_a_day_with_one_key(host):
    identity, seen = Identity.from_environment(), set()
    assert identity.defaults == Defaults.from_environment() == ("m1:5060,m2:5060", "lab", "ann")
    for _ in range(72):
        seen.add(identity.tls())
        host.now_s += HOUR
    assert (host.asked, len({e.cert for e in seen}), len({e.key for e in seen})) == (6, 6, 1)
    assert identity.tls().files.key.stat().st_mode & 0o077 == 0


def test_current_login_with_a_chain_loads_without_cryptography(host):
    assert run(["login", "ann@gpu1"]) == 0
    with Identity.from_environment().tls().files.cert.open("ab") as chain:
        chain.write(certificates.pem_of(ca.new_authority(DAY).certificate))
    code = "import sys; from mesos_py.json_client import JsonClient; "
    code += "print(JsonClient().identity.renews, 'cryptography' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", code]) == b"True False\n"


def test_failed_renewal_warns_until_the_expiry_and_then_fails(host, capsys):
    assert run(["login", "ann@gpu1"]) == 0
    running, host.error = Identity.from_environment(), {"unavailable": "no route"}
    host.now_s += 13 * HOUR
    assert all(Identity.from_environment().uses_tls for _ in range(5))
    assert (capsys.readouterr().err.count("your login expires in 11"), host.asked) == (1, 2)
    host.now_s += 11 * HOUR
    for load in (Identity.from_environment, default_master):
        with pytest.raises(Unavailable, match="ann@gpu1: no route; run `mesos-py login`"):
            load()
    old, host.error = running.tls(), None
    assert run(["login"]) == 0
    assert running.tls() is not old


def test_change_of_the_policy_reaches_the_next_command_on_a_login_host(host):
    Identity.from_environment()
    host.role = "vision"
    os.utime(host.socket, (1, 1))
    assert Defaults.from_environment().role == "vision"


@pytest.mark.parametrize(
    ("master", "applies"),
    [("m2:5060", True), ("https://m1:5050", True), ("m1:6000", False), ("127.0.0.1:5060", False)],
)
def test_login_applies_only_to_its_own_masters(host, monkeypatch, master, applies):
    assert Identity.from_environment(master=master).uses_tls == applies
    with lookup.talking_to(master):
        assert bool(Defaults.from_environment().user) == applies
    monkeypatch.setenv("MESOS_PY_MASTER", master)
    assert Identity.from_environment().uses_tls == applies


def test_refused_account_learns_why_and_can_use_other_clusters(host):
    host.error = {"refused": "not in lab"}
    with pytest.raises(Refused, match="not in lab"):
        OperatorClient()
    with OperatorClient("127.0.0.1:1") as other:
        assert not other.identity.uses_tls


def test_other_credentials_take_precedence_over_the_login(host, monkeypatch):
    monkeypatch.setenv("MESOS_PY_TOKEN", "secret")
    assert (Identity.from_environment().uses_tls, host.asked) == (False, 0)


def test_concurrent_first_commands_agree_on_one_key(host):
    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(lambda _: Identity.from_environment().tls().key, range(8)))) == 1


def test_logout_removes_the_key_and_a_failed_login_keeps_the_earlier_one(host):
    host.socket.unlink()
    assert run(["login", "gpu1", "--master", "localhost:7000"]) == 0
    host.error = {"refused": "no"}
    assert (run(["login", "gpu2"]), run(["login", "--", "-oProxyCommand=id"])) == (1, 2)
    assert default_master() == "localhost:7000"
    assert run(["logout"]) == 0
    assert not Identity.from_environment().uses_tls
    assert not list(host.socket.parent.rglob("*.pem"))


def test_state_of_format_1_is_read_and_a_newer_one_is_refused(tmp_path):
    text = '{"format": 1, "ssh": "a@h", "master": "", "renew_s": 1.5, "expires_s": 2.5, "stamp": 0}'
    (path := tmp_path / "login.json").write_text(text)
    assert store.StoredLogin(tmp_path, tmp_path).state() == ("a@h", "", 1.5, 2.5, 0)
    path.write_text('{"format": 2}')
    with pytest.raises(InvalidValue, match=r"login\.json"):
        store.StoredLogin(tmp_path, tmp_path).state()


@pytest.fixture
def enter_task(tmp_path, monkeypatch):
    def enter(framework_id="F1"):
        monkeypatch.setenv("MESOS_AGENT_ID", "A1")
        monkeypatch.setenv("MESOS_FRAMEWORK_ID", framework_id)
        monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))

    return enter


def test_login_of_a_task_is_not_shared_with_other_work_of_its_user(host, enter_task, tmp_path):
    enter_task()
    assert Identity.from_environment().tls().files.key.is_relative_to(tmp_path / "tmp")
    host.error = {"refused": "belongs to an issued identity"}
    enter_task("F2")
    with pytest.raises(Refused, match="issued identity"):
        Identity.from_environment()
    assert not (tmp_path / "mesos-py").exists()


def test_task_prefers_its_agent_to_an_ssh_login_in_its_home(host, enter_task, monkeypatch):
    assert run(["login", "gpu1", "--master", "localhost:7000"]) == 0
    enter_task()
    assert default_master() == "m1:5060,m2:5060"
    assert Identity.from_environment(master="localhost:7000").defaults.master == "localhost:7000"
    enter_task("F2")
    monkeypatch.setattr(client, "ask_socket", lambda *_: client.encode_answer({"refused": "no"}))
    assert default_master() == "localhost:7000"


def test_task_refuses_a_login_directory_that_another_user_made(host, enter_task, monkeypatch):
    enter_task()
    monkeypatch.setattr(os, "getuid", lambda: 61999)
    with pytest.raises(Unavailable, match="belongs to another user; set TMPDIR"):
        Identity.from_environment()
    assert host.asked == 0


def test_command_in_an_image_says_how_to_get_credentials(monkeypatch):
    monkeypatch.setenv("MESOS_SANDBOX", "/mnt/mesos/sandbox")
    with pytest.raises(MasterUnreachable, match=r"image has no Unix login.*MESOS_PY_IDENTITY"):
        with naming_the_default(None):
            raise MasterUnreachable("no master")
