"""Unix accounts log in while hosts join, groups change, and a thief holds a master's issuer.

The model records who should have which rights, without asking the product. The ACLs are as generous
as possible, because no rule may give an account root or an administrator's rights.

`WorkRun` adds a master's core, and agents that lie about their tasks to log in as their owners.
"""

import datetime
import itertools
import json
import math
from dataclasses import dataclass, replace

import pytest

from master.core.agents import registry_record
from master.core.tasks import account_work
from mesos_py.errors import Forbidden, Unauthenticated
from mesos_py.security.authorization import authorizer, grants
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.actions import OBJECT_KEY, Action
from mesos_py.security.caller import Caller, Login
from mesos_py.security.guard import Realm
from mesos_py.security.joining import issuer
from mesos_py.security.logins import admission, vouching
from mesos_py.security.policy import contents
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.security.tls import certificates
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.security_pb2 import Account
from tests.kit.master.secured import OPTIONS, SecuredWorld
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

    def check_root(self, held):
        """Check a certificate for root, which only the holder of a master's issuer can have."""
        try:
            caller = self.guard.caller(Realm.AGENTS, None, held.chain, "")
        except Unauthenticated:
            assert not self.is_valid(held), "wrongly refused"
        else:
            assert self.is_valid(held), "wrong login"
            assert caller.may_all(*Action), "wrong rights"
            assert caller.policy.authorizer.is_administrator(caller.principal), "wrong rights"

    def check(self, name, held):
        if name == "root":
            self.check_root(held)
            return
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
        (authorizer, "ROOT", "@ann", "wrong rights"),
    ],
)
def test_model_detects_a_disabled_check(owner, name, value, message, tmp_path, monkeypatch):
    monkeypatch.setattr(owner, name, value)
    with pytest.raises(AssertionError, match=message):
        [LoginRun(seed, tmp_path / str(seed), monkeypatch).run() for seed in range(8)]


# The principals that launch tasks, and their Unix users. `ann` is an issued identity.
OWNERS = {"@ann": "ann", "@bob": "bob", "ann": "ann"}
LOGINS = {"hosts": ["login"], "groups": {"lab": "*"}}
KILL_GRACE_S = 200
# Agents that never answer a ping stay registered for the whole run.
PATIENT = replace(OPTIONS, agent_ping_s=1e6)


@dataclass
class Launched:
    owner: str
    host: str
    # The time on the master's clock from which the task no longer counts.
    ends_s: float = math.inf


class WorkRun(LoginRun):
    def __init__(self, *args):
        self.tasks, self.streams, self.granted = {}, [], 0
        super().__init__(*args)
        self.install([Account(name=each, groups=["lab"], host="login") for each in ("ann", "bob")])
        self.world = self.admit(SecuredWorld(PATIENT))
        self.nodes = {h: self.world.login(f"agents/{h}").agent(h, "cpus:99;mem:9999") for h in "xy"}
        self.frameworks = {
            owner: self.world.login(owner).framework(user=user, failover_timeout=1e6)
            for owner, user in OWNERS.items()
        }

    def change_policy(self):
        self.revoked = self.rng.choice(([], [], ["ann"], ["bob"]))
        self.acls = {"permissive": False, "logins": {**LOGINS, "revoked": self.revoked}}
        self.install(self.keeper.revision.accounts)

    def restart(self):
        """Restart the daemon that has the streams, which closes them."""
        super().restart()
        self.streams.clear()

    @staticmethod
    def admit(world):
        world.grant("ann", grants.user_grants("ann", ["*"], ["ann"]))
        for host in "xy":
            world.grant(f"agents/{host}", grants.AGENT)
        acls = parse_acls(json.dumps({**world.acls, "logins": LOGINS}), "")
        world.policy.authorizer = authorizer.with_accounts(acls, {"ann": ["lab"], "bob": ["lab"]})
        return world

    def run(self):
        steps = {self.launch: 3, self.finish: 3, self.kill: 2, self.lie: 3, self.fail_over: 1}
        steps |= {self.wait: 2, self.change_policy: 1, self.restart: 1}
        for step in self.rng.choices(list(steps), list(steps.values()), k=60):
            step()
            self.world.advance(account_work.REVIEW_S)
            self.now += datetime.timedelta(seconds=account_work.REVIEW_S)
            self.ask_for_everyone()
            self.check_streams()

    def has_work(self, name, host):
        now_s = self.world.clock.monotonic_s
        tasks = (each for each in self.tasks.values() if now_s < each.ends_s)
        return any((each.owner, each.host) == (f"@{name}", host) for each in tasks)

    def launch(self):
        owner, host = self.rng.choice(list(OWNERS)), self.rng.choice("xy")
        task_id = f"t{len(self.tasks)}"
        for each in self.frameworks.values():
            each.disconnect()
        self.world.login(owner)
        (framework := self.frameworks[owner]).subscribe()
        [offer] = (each for each in framework.offers() if each.hostname == host)
        framework.launch(offer, self.world.task(task_id))
        self.tasks[task_id] = Launched(owner, host)

    def pick_running(self):
        """Return the ID of a running task and its subscribed framework, or None."""
        if not (ids := [key for key, each in self.tasks.items() if each.ends_s == math.inf]):
            return None
        owner = self.tasks[task_id := self.rng.choice(ids)].owner
        self.world.login(owner)
        self.frameworks[owner].subscribe()
        return task_id, self.frameworks[owner]

    def finish(self):
        if picked := self.pick_running():
            task_id, framework = picked
            node = self.nodes[self.tasks[task_id].host]
            framework.acknowledge(node, task_id, node.report(task_id, pb.TASK_FINISHED, framework))
            self.tasks[task_id].ends_s = 0
            # The agent revives the task before the leader can review its list.
            self.lie()

    def kill(self):
        """Kill a task, whose agent then ignores the kill."""
        if picked := self.pick_running():
            task_id, framework = picked
            framework.kill(task_id, grace_s=KILL_GRACE_S)
            self.world.advance(account_work.REVIEW_S)
            self.tasks[task_id].ends_s = self.world.clock.monotonic_s + KILL_GRACE_S
            if self.rng.random() < 0.5:
                self.fail_over()
            self.ask_for_everyone()
            self.wait()

    def lie(self):
        """Let each agent report all the tasks that it ever had, and one more for each owner."""
        for host, node in self.nodes.items():
            owners = {key: each.owner for key, each in self.tasks.items() if each.host == host}
            owners |= {f"{host}-invented-{at}": owner for at, owner in enumerate(OWNERS)}
            tasks = [node.task(k, self.frameworks[v], pb.TASK_RUNNING) for k, v in owners.items()]
            self.world.login(f"agents/{host}")
            node.register(tasks, frameworks=[each.info for each in self.frameworks.values()])
            self.world.stored()

    def fail_over(self):
        clock = self.world.clock
        self.world.stored()
        records, self.world = (
            self.world.records,
            SecuredWorld(PATIENT, self.world.cluster.epoch + 1),
        )
        self.world.clock, self.world.records = clock, records
        self.admit(self.world).core.recover(dict(records), clock.now())
        for each in (*self.nodes.values(), *self.frameworks.values()):
            each.world, each.link = self.world, 0
        self.ask_for_everyone()
        self.lie()

    def wait(self):
        """Let all certificates and grace periods end."""
        self.world.advance(admission.WORK_LIFETIME_S)
        self.now += datetime.timedelta(seconds=admission.WORK_LIFETIME_S)

    def accounts_on(self, agent_id):
        return account_work.accounts_on(self.world.cluster, agent_id, self.world.clock.now())

    def ask_for_everyone(self):
        for sender, host, name in itertools.product("xy", "xy", PEOPLE):
            request = vouching.WorkRequest(name, self.nodes[host].id, "key")
            caller = Caller(self.guard.policy, Login(f"agents/{sender}"))
            owner = registry_record.record_of(self.world.cluster, request.agent_id).owner
            known, present = list(self.keeper.revision.accounts), self.accounts_on(request.agent_id)
            is_allowed = sender == host and self.has_work(name, host) and name not in self.revoked
            try:
                accounts = vouching.accept_work(caller, request, known, owner, present)
            except Forbidden:
                assert not is_allowed, "wrongly refused"
                continue
            assert is_allowed, "wrongly signed"
            assert [each.groups for each in accounts] == [each.groups for each in known]
            if accounts != known:
                self.install(accounts)
            self.open_stream(name, host)

    def open_stream(self, name, host):
        trust, key = (self.guard.tls.current.trust, self.guard.revocations), certificates.new_key()
        signer = issuer.Issuer(self.issuers["m1"], list(MASTERS), 90 * DAY, *trust, self.now)
        agent_id = self.nodes[host].id
        lifetime_s = self.guard.policy.authorizer.admission.lifetime_at(agent_id)
        lifetime = datetime.timedelta(seconds=lifetime_s)
        chain = signer.sign_account(key.public_key(), name, lifetime, agent_id)
        caller, cuts = self.guard.caller(Realm.AGENTS, None, chain, ""), []
        assert {each for each in NAMES if caller.may(Action.RUN_TASKS, each)} == {name}
        self.guard.track(caller, lambda error: cuts.append(error))  # noqa: PLW0108
        self.streams.append((name, host, self.now + datetime.timedelta(minutes=5), cuts))
        self.granted += 1

    def check_streams(self):
        self.install(vouching.without_ended_work(self.keeper.revision.accounts, self.accounts_on))
        for name, host, expires, cuts in self.streams:
            if name in self.revoked or (self.now >= expires and not self.has_work(name, host)):
                assert cuts, "stream outlasts the work"
            elif self.now >= expires:
                assert not cuts, "stream wrongly cut"
        self.streams = [each for each in self.streams if not each[-1]]


@pytest.mark.parametrize("seed", range(6))
def test_agent_acts_as_an_account_only_while_it_runs_its_work(seed, tmp_path, monkeypatch):
    run = WorkRun(seed, tmp_path, monkeypatch)
    run.run()
    assert run.granted


def reported_accounts(c, agent_id, _now):
    agent = c.agents.get(agent_id)
    return {c.frameworks[each].info.user for each, _ in (agent.tasks if agent else ())}


@pytest.mark.parametrize(
    ("owner", "name", "value", "message"),
    [
        (account_work, "accounts_on", reported_accounts, "wrongly signed"),
        (account_work, "account_of", lambda each: each.lstrip("@"), "wrongly signed"),
        (account_work, "KILL_MARGIN_S", math.inf, "wrongly signed"),
        (account_work, "recover", lambda *_: None, "wrongly refused"),
        (admission.Admission, "is_present", lambda *_: True, "stream outlasts"),
        (admission.Admission, "is_present", lambda *_: False, "wrongly cut"),
    ],
)
def test_work_model_detects_a_disabled_check(owner, name, value, message, tmp_path, monkeypatch):
    monkeypatch.setattr(owner, name, value)
    with pytest.raises(AssertionError, match=message):
        [WorkRun(seed, tmp_path / str(seed), monkeypatch).run() for seed in range(6)]
