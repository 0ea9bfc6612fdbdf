"""Unix accounts log in while hosts join, groups change, and a thief holds a master's issuer.

The model records who should have which rights, without asking the product. The ACLs are as generous
as possible, because no rule may give an account root or an administrator's rights.
"""

import json

import pytest

from mesos_py.errors import Forbidden, Unauthenticated
from mesos_py.security.authorization import authorizer
from mesos_py.security.authorization.actions import OBJECT_KEY, Action
from mesos_py.security.guard import Realm
from mesos_py.security.joining import issuer
from mesos_py.security.logins import admission, vouching
from mesos_py.security.policy import contents
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.security.tls import certificates
from tests.property.security.test_joining import DAY, HOSTS, MASTERS, Held, Run

pytestmark = pytest.mark.long

PEOPLE = ("ann", "bob", "admin")
NAMES = (*PEOPLE, *PEOPLE, "root", "mesos-py")
ROLES = {"lab": "lab/{user}", "vision": "vision", "sudo": "{user}"}
OWN_USER = (Action.RUN_TASKS, Action.ACCESS_SANDBOXES, Action.ATTACH_CONTAINERS_INPUT)
NEVER = (
    *(Action.RUN_PRIVILEGED_CONTAINERS, Action.REGISTER_AGENTS, Action.UPDATE_QUOTAS),
    *(Action.UPDATE_WEIGHTS, Action.DRAIN_AGENTS, Action.ACCESS_MESOS_LOGS),
)


class LoginRun(Run):
    def __init__(self, *args):
        super().__init__(*args)
        self.work_dir = self.authority.directory
        self.keeper = PolicyKeeper(self.guard, self.work_dir)
        # The groups that a login host last reported, and the certificates by account.
        self.groups, self.logins, self.checked = {}, [], 0
        self.change_policy()

    def run(self):
        steps = {self.write_token: 2, self.join: 5, self.log_in: 12, self.remove: 2, self.wait: 1}
        steps |= {self.change_policy: 3, self.restart: 1, self.revoke_agent: 1, self.steal: 1}
        for step in self.rng.choices(list(steps), list(steps.values()), k=80):
            step()
            self.guard.reload()
            for name, held in self.logins[-8:]:
                self.check(name, held)

    def roles_of(self, name, groups):
        if name not in PEOPLE or name in self.revoked:
            return set()
        return {ROLES[each].format(user=name) for each in groups if each in self.admitted}

    def check(self, name, held):
        roles = self.roles_of(name, self.groups.get(name, ()))
        # A stored job acts for its owner without a certificate.
        decide = self.guard.policy.authorizer.decide
        assert decide(f"@{name}", Action.RUN_TASKS, name).allowed == bool(roles), "wrong rights"
        try:
            caller = self.guard.caller(Realm.AGENTS, None, held.chain, "")
        except Unauthenticated:
            assert not (roles and self.is_valid(held)), "wrongly refused"
            return
        assert self.is_valid(held), "wrong login"
        if name not in self.groups:
            assert not any(caller.may(a, on) for a in Action for on in (None, name)), "wrong rights"
            return
        assert roles, "wrong login"
        self.checked += 1
        for action in OWN_USER:
            assert {each for each in NAMES if caller.may(action, each)} == {name}, "wrong rights"
            assert not caller.may_all(action), "wrong rights"
        assert not any(caller.may(a, on) for a in NEVER for on in (None, name)), "wrong rights"
        assert not caller.may(Action.TEARDOWN_FRAMEWORKS, name), "wrong rights"
        assert not caller.policy.authorizer.is_administrator(caller.principal), "wrong rights"
        known = {"*", *(each.format(user=user) for each in ROLES.values() for user in PEOPLE)}
        assert {each for each in known if caller.may(Action.REGISTER_FRAMEWORKS, each)} == roles

    def change_policy(self):
        self.hosts, self.admitted = self.rng.sample(HOSTS, 3), self.rng.sample(list(ROLES), 2)
        self.revoked = self.rng.sample(PEOPLE, self.rng.randint(0, 1))
        groups = {each: ROLES[each] for each in self.admitted}
        self.acls = {"logins": {"hosts": self.hosts, "groups": groups, "revoked": self.revoked}}
        who = self.rng.choice(({"type": "ANY"}, {"values": [f"@{each}" for each in NAMES]}))
        for action in set(Action) - {Action.REGISTER_FRAMEWORKS}:
            self.acls[action] = [{"principals": who, OBJECT_KEY[action]: {"type": "ANY"}}]
        self.install(self.keeper.revision.accounts)

    def install(self, accounts):
        revision = contents.pack(contents.PolicyText(json.dumps(self.acls)))
        revision.version = self.keeper.revision.version + 1
        revision.accounts.extend(accounts)
        self.keeper.install(revision)

    def restart(self):
        self.guard.enforce(None, 0)
        self.keeper = PolicyKeeper(self.guard, self.work_dir)

    def vouch(self, report):
        """Send a report from any agent or logged-in user. Return whether it was accepted."""
        senders = self.agents[-4:] + [held for _, held in self.logins[-1:]]
        if not senders:
            return False
        sender = self.rng.choice(senders)
        is_allowed = self.is_valid(sender) and sender.host in self.hosts
        is_allowed = is_allowed and (not report.key or self.roles_of(*report[:2]))
        try:
            caller = self.guard.caller(Realm.AGENTS, None, sender.chain, "")
            self.install(vouching.accept(caller, report, self.keeper.revision.accounts))
        except Unauthenticated, Forbidden:
            assert not is_allowed, "wrongly refused"
            return False
        assert is_allowed, "wrongly signed"
        self.groups[report.user] = set(report.groups) & set(self.admitted)
        return True

    def log_in(self):
        name, groups = self.rng.choice(NAMES), self.rng.sample(list(ROLES), self.rng.randint(1, 2))
        if self.vouch(vouching.Report(name, groups, "key")):
            self.sign(name)

    def remove(self):
        self.vouch(vouching.Report(self.rng.choice(NAMES), self.rng.choice(([], ["sudo"]))))

    def steal(self):
        self.sign(self.rng.choice(NAMES))

    def sign(self, name):
        trust, key = (self.guard.tls.current.trust, self.guard.revocations), certificates.new_key()
        signer = issuer.Issuer(self.issuers["m1"], list(MASTERS), 90 * DAY, *trust, self.now)
        chain = signer.sign_account(key.public_key(), name, DAY)
        self.logins.append((name, Held(key, chain, self.now + DAY)))


@pytest.mark.parametrize("seed", range(8))
def test_only_login_hosts_vouch_and_accounts_get_only_a_tenants_rights(seed, tmp_path, monkeypatch):
    run = LoginRun(seed, tmp_path, monkeypatch)
    run.run()
    assert run.checked


@pytest.mark.parametrize(
    ("owner", "name", "value", "message"),
    [
        (admission.Admission, "host_of", lambda *_: "a1", "wrongly signed"),
        (admission, "_DAEMON_ACCOUNTS", (), "wrongly signed|wrong rights"),
        (authorizer, "OPEN_TO_ACCOUNTS", set(Action), "wrong rights"),
        (authorizer, "account_of", lambda _: None, "wrong rights"),
    ],
)
def test_model_detects_a_disabled_check(owner, name, value, message, tmp_path, monkeypatch):
    monkeypatch.setattr(owner, name, value)
    with pytest.raises(AssertionError, match=message):
        [LoginRun(seed, tmp_path / str(seed), monkeypatch).run() for seed in range(8)]
