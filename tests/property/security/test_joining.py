"""Hosts join, renew and are revoked in random order, while a thief holds a master's issuer.

The model records which tokens and certificates should work, without asking the product.
"""

import datetime
import json
import random
import ssl
from dataclasses import dataclass, replace
from types import SimpleNamespace

import pytest

from mesos_py.errors import InvalidValue, Refused, Unauthenticated, Unavailable
from mesos_py.security.authorization.actions import Action
from mesos_py.security.directory import ca, cluster
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard, Realm
from mesos_py.security.identity import Identity
from mesos_py.security.joining import client, issuer, members, renewal, requests
from mesos_py.security.tls import certificates, chains, self_check

pytestmark = pytest.mark.long

DAY = datetime.timedelta(1)
MASTERS = {"m1": 1, "m2": 2, "m3": 3}
HOSTS = ("a1", "a2", f"{'long.' * 14}one", f"{'long.' * 14}two")


@dataclass
class Held:
    """A join token, or the certificate of an agent."""

    key: object
    chain: bytes
    expires: datetime.datetime
    host: str = ""
    signer: str = ""
    revoked: bool = False


def pair_of(token):
    return certificates.parse_pair("", token.credential.encode(), token.credential.encode())


def join_request(host, key, chain, signing_key):
    credential = certificates.parse_certificates("", "", chain)
    return requests.sign(requests.Request(host, key.public_key(), credential), signing_key)


class Run:
    def __init__(self, seed, directory, monkeypatch):
        self.rng, self.now = random.Random(seed), ca.now()
        monkeypatch.setattr("os.fsync", lambda _: None)
        monkeypatch.setattr(cluster, "now", lambda: self.now)
        clock = SimpleNamespace(time=lambda: self.now.timestamp())  # noqa: PLW0108
        monkeypatch.setattr("mesos_py.security.guard.time", clock)
        self.directory = cluster.ClusterDirectory.ensure(directory, MASTERS)
        self.authority = self.directory.authority
        flags = SecurityFlags(security_dir=self.authority.issue_certificate("server", ["m1"]))
        self.guard = Guard(flags.with_security_defaults(), [Realm.AGENTS])
        self.issuers = {name: pair_of(self.directory.master_token(name, DAY)) for name in MASTERS}
        self.tokens, self.agents, self.revoked_masters = [], [], set()
        self.write_token()

    def run(self):
        steps = {self.write_token: 4, self.join: 8, self.renew: 8, self.wait: 3, self.forge: 3}
        steps |= {self.revoke_agent: 3, self.revoke_tokens: 1, self.revoke_master: 0.5}
        for step in self.rng.choices(list(steps), list(steps.values()), k=80):
            step()
            self.guard.reload()
            for each in self.agents:
                rights = [Action.REGISTER_AGENTS] if self.is_valid(each) else None
                assert self.rights_of(each.chain) == rights, "wrong login"

    def is_valid(self, held, grace=0 * DAY):
        is_revoked = held.revoked or held.signer in self.revoked_masters
        return not is_revoked and self.now < held.expires + grace

    def rights_of(self, chain):
        try:
            caller = self.guard.caller(Realm.AGENTS, None, chain, "")
        except Unauthenticated:
            return None
        return list(filter(caller.may, Action))

    def ask(self, body, key, is_allowed):
        name, guard = self.rng.choice(list(MASTERS)), self.guard
        trust = guard.tls.current.trust, guard.revocations
        signer = issuer.Issuer(self.issuers[name], list(MASTERS), 90 * DAY, *trust, self.now)
        is_allowed = is_allowed and name not in self.revoked_masters
        try:
            request = requests.verify(body)
            approval = signer.approve(request)
            chain = signer.sign(request.key, approval.principal, request.host, approval.membership)
        except Refused, Unavailable:
            assert not is_allowed, "wrongly refused"
        else:
            assert is_allowed, "wrongly signed"
            self.agents.append(Held(key, chain, self.now + 90 * DAY, request.host, name))

    def write_token(self):
        pair = pair_of(self.directory.agent_token(DAY))
        self.tokens.append(Held(pair.key, certificates.pem_of(pair.certificate), self.now + DAY))

    def join(self):
        token, host = self.rng.choice(self.tokens[-2:]), self.rng.choice((*HOSTS, "M2"))
        key = certificates.new_key()
        body = join_request(host, key, token.chain, token.key)
        self.ask(body, key, self.is_valid(token) and host in HOSTS)

    def renew(self):
        for held in self.rng.sample(self.agents, bool(self.agents)):
            body = client.renewal_request(certificates.pem_of_key(held.key), held.chain, "")
            self.ask(body, held.key, self.is_valid(held, 365 * DAY))

    def wait(self):
        self.now += self.rng.choice((0.3001, 47.001, 200.001)) * DAY

    def revoke_agent(self):
        self.directory.revoke_agent(host := self.rng.choice(HOSTS))
        for each in self.agents:
            each.revoked |= each.host == host

    def revoke_tokens(self):
        self.authority.revoke(members.JOIN)
        self.tokens = [replace(each, revoked=True) for each in self.tokens]

    def revoke_master(self):
        self.authority.revoke("masters/m3")
        self.revoked_masters.add("m3")

    def forge(self):
        stolen, key = self.issuers["m3"], certificates.new_key()
        root = certificates.issue(stolen, "@root", (), self.now, DAY).certificate
        chain = certificates.pem_of(root) + certificates.pem_of(stolen.certificate)
        expected = None if "m3" in self.revoked_masters else list(Action)
        assert self.rights_of(chain) == expected, "wrong login"
        for name in ("admin", "root", members.JOIN):
            made = certificates.issue(stolen, name, (), self.now, DAY)
            chain = certificates.pem_of(made.certificate) + certificates.pem_of(stolen.certificate)
            assert self.rights_of(chain) is None, "forged login"
            self.ask(join_request("a1", key, chain, made.key), key, False)
        user = certificates.issue(self.authority.ca.signer(), "ann", (), self.now, DAY)
        self.ask(
            join_request("a1", key, certificates.pem_of(user.certificate), user.key), key, False
        )
        self.ask(join_request("a1", key, self.tokens[-1].chain, key), key, False)
        for held in self.agents[-1:]:
            self.ask(join_request("other", held.key, held.chain, held.key), held.key, False)
            self.ask(join_request(held.host, key, held.chain, held.key), key, False)


@pytest.mark.parametrize("seed", range(8))
def test_only_valid_tokens_join_and_only_valid_agents_renew_and_log_in(seed, tmp_path, monkeypatch):
    run = Run(seed, tmp_path, monkeypatch)
    run.run()
    assert run.agents


@pytest.mark.parametrize(
    ("owner", "check", "message"),
    [
        (chains, "_require_within_issuer_rights", "forged login"),
        (issuer.Issuer, "_require_not_revoked", "wrongly signed"),
        (certificates, "why_not_current", "wrongly signed"),
        (cluster.ClusterDirectory, "revoke_agent", "wrong login|wrongly signed"),
    ],
)
def test_model_detects_a_disabled_check(owner, check, message, tmp_path, monkeypatch):
    monkeypatch.setattr(owner, check, lambda *_: None)
    with pytest.raises(AssertionError, match=message):
        [Run(seed, tmp_path / str(seed), monkeypatch).run() for seed in range(8)]


def test_tls_rejects_the_key_of_a_join_token_as_a_login(tmp_path, monkeypatch):
    run = Run(0, tmp_path / "prod", monkeypatch)
    (pem := tmp_path / "pem").write_text(run.directory.agent_token(DAY).credential)
    context = Identity(
        ca_file=tmp_path / "prod/admin/ca.pem", cert_file=pem, key_file=pem
    ).ssl_context()
    context.check_hostname = False
    with pytest.raises(ssl.SSLCertVerificationError, match="purpose"):
        self_check._shake_hands(context, run.guard.tls.context("h2"))


@pytest.mark.parametrize("field", ["host", "key", "credential", "signature"])
def test_request_with_a_changed_field_is_refused(field, tmp_path, monkeypatch):
    token = Run(0, tmp_path, monkeypatch).tokens[0]
    content = json.loads(join_request("a1", token.key, token.chain, token.key))
    for value in ("a2", "", "\ud800", 1, None):
        with pytest.raises((InvalidValue, Unauthenticated)):
            requests.verify(json.dumps(content | {field: value}).encode())


def test_renewal_is_due_by_half_of_the_lifetime_and_after_the_clock_was_set_back():
    now = ca.now()
    made = certificates.issue(ca.new_authority(DAY), "a", (), now, 90 * DAY).certificate
    assert [n for n in (-1, 0, 35, 45, 100) if renewal.is_due(made, now + n * DAY)] == [-1, 45, 100]


def test_foreign_token_and_certificate_without_a_membership_are_refused(tmp_path, monkeypatch):
    run, key = Run(0, tmp_path, monkeypatch), certificates.new_key()
    foreign = certificates.create_join_key(ca.new_authority(9 * DAY), members.JOIN, run.now, DAY)
    chain = certificates.pem_of(foreign.certificate)
    run.ask(join_request("a1", key, chain, foreign.key), key, False)
    # Revoking the agent by name would not reach such a certificate, or its renewals.
    made = certificates.issue(run.issuers["m3"], "agents/a1", (), run.now, DAY)
    chain = b"".join(certificates.pem_of(e.certificate) for e in (made, run.issuers["m3"]))
    run.ask(join_request("a1", made.key, chain, made.key), made.key, False)
    assert run.agents == []
