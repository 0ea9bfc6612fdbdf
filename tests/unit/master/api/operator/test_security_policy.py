"""Applying a security policy at the leader, and each daemon's copy of it."""

import asyncio
import json
import shutil
from pathlib import Path

import pytest

from master.api.operator import security_policy
from master.api.operator.durable_changes import DurableChanges
from master.api.operator.security_policy import SecurityPolicyCalls
from master.api.runtime.shell import Shell
from master.core.state.cluster import Options
from master.core.tasks import account_work
from mesos_py.errors import Conflict, Forbidden, InvalidValue, TooLarge, Unauthenticated
from mesos_py.security.authority import Authority
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, Login
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard, Realm
from mesos_py.security.logins.vouching import Report, WorkRequest
from mesos_py.security.policy import contents
from mesos_py.security.policy.keeper import CACHE_NAME, PolicyKeeper
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.registry_pb2 import Agent
from tests.kit.master.core import World

pytestmark = pytest.mark.long
FILES = {"acls": "acls.json", "tokens": "tokens.json", "crl": "crl.pem"}
FIXTURES = Path(__file__).parents[4] / "fixtures"


class Leader:
    """A master with its own copy of the policy files, whose registry confirms writes at once."""

    def __init__(self, directory):
        self.authority = Authority.create(directory / "security", ["127.0.0.1"])
        self.authority.issue_certificate("ann")
        self.own = shutil.copytree(self.authority.directory / "master", directory / "master")
        self.work_dir = directory
        self.world = World(Options(durable=True))
        self.shell = None

    async def start(self, *, keep_registry=True, **options):
        self.stop()
        if not keep_registry:
            self.world.records.clear()
        self.world = self.world.successor()
        flags = SecurityFlags(security_dir=self.own).with_security_defaults()
        self.guard = Guard(flags, [Realm.OPERATOR])
        self.keeper = PolicyKeeper(self.guard, self.work_dir)
        self.shell = Shell(self.world.core, self.world.clock)
        self.calls = SecurityPolicyCalls(self.shell, DurableChanges(self.shell))
        self.calls.start(self.keeper, **options)
        await self.settle()

    def stop(self):
        if self.shell is not None:
            self.shell.stop()

    async def settle(self):
        self.guard.reload()
        for _ in range(8):
            self.world.stored()
            await asyncio.sleep(0)

    def login(self, name):
        certificate = (self.authority.directory / name / "cert.pem").read_bytes()
        return self.guard.caller(Realm.OPERATOR, None, certificate, "peer")

    def texts(self):
        return {part: (self.authority.policy / name).read_text() for part, name in FILES.items()}

    async def apply(self, principal="admin", **changes):
        call = op.Call(apply_security_policy={**self.texts(), **changes})
        applying = asyncio.ensure_future(self.calls.apply(call, self.login(principal)))
        await self.settle()
        return (await applying).apply_security_policy

    def copy(self, part):
        shutil.copy(self.authority.policy / FILES[part], self.own / "policy")

    def grant(self, user):
        self.authority.grant("ann", grants.user_grants("ann", ["*"], [user]))

    def allows(self, user):
        return self.login("ann").may(Action.RUN_TASKS, user)


@pytest.fixture
async def leader(tmp_path):
    made = Leader(tmp_path)
    await made.start()
    yield made
    made.stop()


async def test_applied_security_policy_overrides_local_files_and_gets_a_version(leader):
    leader.grant("bin")
    first = await leader.apply()
    assert (first.revision.version, first.revision.author, first.changed) == (1, "admin", ["acls"])
    assert leader.allows("bin")
    windows = {part: "\ufeff" + text.replace("\n", "\r\n") for part, text in leader.texts().items()}
    again = await leader.apply(**windows)
    assert (again.revision.version, again.changed) == (1, [])


@pytest.mark.parametrize("lost", ["nothing", "registry", "cache"])
async def test_certificate_revocation_survives_a_restart_with_old_files(leader, lost):
    leader.authority.revoke("ann")
    await leader.apply()
    if lost == "cache":
        (leader.work_dir / CACHE_NAME).unlink()
    await leader.start(keep_registry=lost != "registry")
    with pytest.raises(Unauthenticated, match="revoked"):
        leader.login("ann")
    assert leader.world.cluster.security.revision.version == 1


def without_admin(acls):
    return json.dumps({"permissive": False})


def other_admin(acls):
    return acls.replace('"admin"', '"ann"')


@pytest.mark.parametrize(
    ("part", "change", "error", "text"),
    [
        ("acls", lambda _: "", InvalidValue, "acls: '': is required"),
        ("acls", lambda acls: acls.replace("run_tasks", "run_task"), InvalidValue, "'run_task'"),
        ("acls", without_admin, InvalidValue, "lock out every administrator"),
        ("acls", other_admin, InvalidValue, "'admin': would be locked out"),
        ("acls", lambda acls: acls + " " * contents.MAX_BYTES + "x", TooLarge, "the limit is"),
        ("tokens", lambda _: "[]", InvalidValue, "must be an object"),
        ("crl", lambda crl: crl + crl[:80], InvalidValue, "is not a PEM"),
    ],
)
async def test_invalid_or_lockout_security_policy_is_refused_and_not_stored(
    leader, part, change, error, text
):
    with pytest.raises(error, match=text):
        await leader.apply(**{part: change(leader.texts()[part])})
    assert (leader.keeper.status.version, leader.world.records) == (0, {})


async def test_security_policy_that_revokes_its_author_is_refused(leader):
    leader.authority.grant("ann", grants.ADMIN)
    await leader.apply()
    leader.authority.revoke("admin")
    with pytest.raises(InvalidValue, match=r"would be locked out;.* was revoked"):
        await leader.apply()
    assert (await leader.apply("ann")).changed == ["crl"]


async def test_security_policy_may_forbid_everyone_to_run_tasks_as_root(leader):
    acls = json.loads(leader.texts()["acls"])
    acls["run_tasks"].insert(0, {"principals": {"type": "NONE"}, "users": {"values": ["root"]}})
    await leader.apply(acls=json.dumps(acls))
    assert not leader.login("admin").may(Action.RUN_TASKS, "root")
    assert (await leader.apply()).revision.version == 2


async def test_only_administrators_apply_a_policy_even_under_permissive_acls(leader):
    acls = json.loads(leader.texts()["acls"]) | {"permissive": True}
    acls["run_tasks"].append({"principals": {"type": "NONE"}, "users": {"values": ["root"]}})
    await leader.apply(acls=json.dumps(acls))
    with pytest.raises(Forbidden, match="administrators only"):
        await leader.apply("ann")
    with pytest.raises(Forbidden, match="administrators only"):
        leader.calls.get(leader.login("ann"))


@pytest.mark.parametrize("problem", ["is older", "is missing"])
async def test_old_crl_cannot_undo_a_certificate_revocation(leader, problem):
    old = leader.texts()["crl"] if problem == "is older" else ""
    leader.authority.revoke("ann")
    await leader.apply()
    with pytest.raises(Conflict, match=problem):
        await leader.apply(crl=old)


async def test_diverged_crl_with_a_higher_number_cannot_undo_a_revocation(leader, tmp_path):
    other = Authority(shutil.copytree(leader.authority.directory, tmp_path / "copy", symlinks=True))
    leader.authority.revoke("ann")
    await leader.apply()
    for _ in range(3):
        other.ca.revoke(())
    with pytest.raises(Conflict, match="lacks entries"):
        await leader.apply(crl=(other.policy / "crl.pem").read_text())


async def test_security_policy_with_a_stale_if_version_is_refused(leader):
    await leader.apply()
    leader.grant("bin")
    with pytest.raises(Conflict, match="if_version: 0: version 1 is in force"):
        await leader.apply(if_version=0)


@pytest.mark.parametrize("while_stopped", [False, True])
async def test_security_files_from_a_new_certificate_authority_replace_the_applied_policy(
    leader, tmp_path, while_stopped
):
    leader.grant("bin")
    await leader.apply()
    leader.authority = Authority.create(tmp_path / "new", ["127.0.0.1"])
    leader.authority.issue_certificate("ann")
    shutil.copytree(tmp_path / "new/master", leader.own, dirs_exist_ok=True)
    await (leader.start() if while_stopped else leader.settle())
    assert (leader.allows("bin"), leader.keeper.status.problem) == (False, "")
    assert leader.world.cluster.security.revision.version == 2


async def test_security_file_edit_on_a_standby_is_not_applied_when_it_is_elected(leader):
    await leader.apply()
    leader.grant("bin")
    leader.copy("acls")
    await leader.start(elected=True)
    assert (leader.allows("bin"), leader.guard.stale_settings) == (False, 1)
    assert "acls file is not in effect" in leader.keeper.status.problem


async def test_security_file_edits_stay_local_until_a_policy_is_applied(leader):
    leader.grant("bin")
    leader.copy("acls")
    await leader.settle()
    assert (leader.allows("bin"), leader.keeper.status.version) == (True, 0)


@pytest.mark.parametrize("while_stopped", [False, True])
async def test_edit_of_the_leaders_security_file_becomes_the_next_policy_version(
    leader, while_stopped
):
    await leader.apply()
    leader.grant("bin")
    leader.copy("acls")
    await (leader.start() if while_stopped else leader.settle())
    assert (leader.allows("bin"), leader.keeper.status.version) == (True, 2)


async def test_edit_of_an_outdated_security_file_is_reported_and_not_applied(leader):
    leader.grant("bin")
    await leader.apply()
    path = leader.own / "policy" / "acls.json"
    path.write_text(path.read_text().replace("  ", " "))
    await leader.settle()
    assert "acls was already out of date" in leader.keeper.status.problem
    assert (leader.allows("bin"), leader.guard.stale_settings) == (True, 1)
    leader.copy("acls")
    await leader.settle()
    assert (leader.keeper.status.problem, leader.keeper.status.version) == ("", 1)


async def test_security_file_edit_that_locks_out_every_administrator_is_not_applied(leader):
    await leader.apply()
    (leader.own / "policy" / "acls.json").write_text('{"permissive": false}')
    await leader.settle()
    assert "lock out every administrator" in leader.keeper.status.problem
    assert leader.login("admin").may_all(*Action)


async def test_reset_replaces_the_security_policy_with_the_masters_files(leader):
    leader.grant("bin")
    await leader.apply()
    await leader.start(reset=True)
    assert (leader.allows("bin"), leader.world.cluster.security.revision.version) == (False, 2)


async def test_corrupt_security_policy_cache_is_reported_and_a_newer_format_is_refused(leader):
    cache = leader.work_dir / CACHE_NAME
    cache.write_text("{")
    assert "cannot be read" in PolicyKeeper(leader.guard, leader.work_dir).status.problem
    cache.write_text('{"format": 3}')
    with pytest.raises(InvalidValue, match="newer than this release"):
        PolicyKeeper(leader.guard, leader.work_dir)


def test_security_policy_cache_of_format_1_is_enforced_only_by_a_daemon_with_acls(tmp_path):
    shutil.copy(FIXTURES / "security-policy-format-1.json", tmp_path / CACHE_NAME)
    secured, unsecured = Guard(SecurityFlags(acls='{"permissive": true}')), Guard()
    assert [PolicyKeeper(each, tmp_path).status.version for each in (secured, unsecured)] == [3, 0]
    assert not secured.policy.authorizer.decide("ann", Action.VIEW_FLAGS).allowed


async def test_revocation_list_is_applied_beside_an_outdated_acl_file(leader):
    leader.grant("bin")
    await leader.apply()
    path = leader.own / "policy" / "acls.json"
    path.write_text(path.read_text().replace("  ", " "))
    leader.authority.revoke("ann")
    leader.copy("crl")
    await leader.settle()
    assert leader.guard.revocations.entries
    assert "acls was already out of date" in leader.keeper.status.problem


async def test_concurrent_first_logins_survive_a_new_policy_and_a_failover(leader):
    with leader.authority.editing_acls() as acls:
        acls["logins"] = {"hosts": ["h1"], "groups": {"lab": "lab"}}
    await leader.apply()
    host = Caller(leader.guard.policy, Login("agents/h1"))
    reports = (Report(name, ["lab"]) for name in ("ann", "bob", "ann"))
    recording = asyncio.gather(*(leader.calls.record_account(each, host) for each in reports))
    while not recording.done():
        await leader.settle()
    leader.grant("bin")
    assert (await leader.apply()).revision.version == 4
    (leader.work_dir / CACHE_NAME).unlink()
    await leader.start()
    assert leader.guard.policy.authorizer.admission.accounts == {"ann": ("lab",), "bob": ("lab",)}


async def test_workplace_is_in_the_policy_from_its_first_login_until_the_work_ends(
    leader, monkeypatch
):
    async def finish(call):
        task = asyncio.ensure_future(call)
        while not task.done():
            await leader.settle()
        await task

    def workplaces():
        return leader.guard.policy.authorizer.admission.workplaces["ann"]

    present = {"A1": {"ann"}}
    monkeypatch.setattr(account_work, "accounts_on", lambda _, agent_id, now: present[agent_id])
    monkeypatch.setattr(security_policy, "_WORKPLACE_CHECK_S", 0)
    record = Agent(info={"id": {"value": "A1"}}, owner="agents/h2")
    leader.world.records["agent/A1"] = record.SerializeToString()
    await leader.start()
    logins = {"hosts": ["h1"], "groups": {"lab": "lab", "vision": "vision"}}
    await leader.apply(acls=json.dumps(json.loads(leader.texts()["acls"]) | {"logins": logins}))
    host, other = (Caller(leader.guard.policy, Login(f"agents/{each}")) for each in ("h1", "h2"))
    await finish(leader.calls.record_account(Report("ann", ["lab"]), host))
    with pytest.raises(Forbidden, match="its own ID only"):
        await finish(leader.calls.record_work(WorkRequest("ann", "A1", "key"), host))
    await finish(leader.calls.record_work(WorkRequest("ann", "A1", "key"), other))
    await finish(leader.calls.record_account(Report("ann", ["vision"]), host))
    assert workplaces() == ("A1",)
    present["A1"].clear()
    await leader.settle()
    assert workplaces() == ()
    leader.calls.end()


def test_security_policy_cache_of_format_2_keeps_its_accounts(tmp_path):
    shutil.copy(FIXTURES / "security-policy-format-2.json", tmp_path / CACHE_NAME)
    keeper = PolicyKeeper(Guard(SecurityFlags(acls='{"permissive": true}')), tmp_path)
    assert keeper.guard.policy.authorizer.decide("@ann", Action.RUN_TASKS, "ann").allowed
