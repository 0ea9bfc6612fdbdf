import grp
import pwd

import pytest

from agent.accounts import database, search
from agent.os_level.users import Users
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.security.logins.admission import Admission
from mesos_py.security.logins.vouching import Report
from mesos_py.v1.inspection_pb2 import AccountQuery
from mesos_py.v1.security_pb2 import Account

ADMISSION = Admission(("h1", "h2"), {"lab": "{user}", "vision": "vision"})
# The user ID, group IDs and shell of each account. The first group is the primary one.
USERS = {
    "toor": (0, [10], "/bin/sh"),
    "ann": (1, [11, 10, 12], "/bin/sh"),
    "eve": (2, [12], "/bin/sh"),
    "locked": (3, [10], "/usr/sbin/nologin"),
    "old": (6, [10], "/bin/sh"),
    "0": (4, [10], "/bin/sh"),
}


@pytest.fixture(autouse=True)
def groups(monkeypatch, tmp_path):
    monkeypatch.setattr(database, "SHADOW", tmp_path / "shadow")
    database.SHADOW.write_text("ann:!:1:0:9:7::99999:\neve:*:1::::::\nold:*:1:::::0:\n+\n")
    entries = [pwd.struct_passwd((n, "", u, g[0], "", "/", s)) for n, (u, g, s) in USERS.items()]
    known = {name: grp.struct_group((name, "", n, [])) for n, name in ((10, "lab"), (11, "vision"))}
    monkeypatch.setattr(pwd, "getpwuid", {each.pw_uid: each for each in entries}.__getitem__)
    monkeypatch.setattr(pwd, "getpwnam", {each.pw_name: each for each in entries}.__getitem__)
    monkeypatch.setattr(grp, "getgrnam", known.__getitem__)
    monkeypatch.setattr("os.getgrouplist", lambda name, gid: [gid, *USERS[name][1][1:]])
    return known


def test_login_reports_primary_and_supplementary_groups_that_are_admitted():
    assert database.report_login(1, "k", ADMISSION) == Report("ann", ["lab", "vision"], "k")


@pytest.mark.parametrize(
    ("uid", "message"),
    [
        (0, "root"),
        (2, r"groups \(lab, vision\)"),
        (3, "nologin"),
        (4, "number"),
        (5, "no account"),
        (6, "expired"),
    ],
)
def test_login_of_an_unsuitable_account_is_refused(uid, message):
    with pytest.raises((Forbidden, InvalidValue), match=message):
        database.report_login(uid, "k", ADMISSION)


@pytest.mark.parametrize(
    ("name", "before", "host", "after"),
    [
        ("ann", ["lab", "vision"], "h1", None),
        ("ann", [], "h1", ["lab", "vision"]),
        ("ann", ["lab", "vision"], "former", ["lab", "vision"]),
        *((name, ["lab"], "h1", []) for name in ("eve", "locked", "old", "deleted")),
        ("deleted", ["lab"], "h2", None),
        ("deleted", [], "former", None),
    ],
)
def test_host_reports_changes_of_the_accounts_that_it_watches(name, before, host, after):
    found = database.report_changes("h1", [Account(name=name, groups=before, host=host)], ADMISSION)
    assert found == ([] if after is None else [Report(name, after)])


def test_outage_of_the_directory_server_removes_nobody(groups):
    groups.clear()
    account = Account(name="remote", groups=["lab"], host="h1")
    assert database.report_changes("h1", [account], ADMISSION) == []


@pytest.fixture
def listed(groups, monkeypatch):
    """Let the database list its accounts, with ann and a deleted account as members of `lab`."""
    groups["lab"] = grp.struct_group(("lab", "", 10, ["ann", "deleted"]))
    monkeypatch.setattr(pwd, "getpwall", lambda: list(map(pwd.getpwnam, USERS)))


@pytest.mark.usefixtures("listed")
@pytest.mark.parametrize("group", ["lab", "vision"], ids=["supplementary", "primary"])
def test_members_of_a_group_are_those_that_could_log_in(group):
    assert database.members_of([group, "typo"]) == ({"ann": [group]}, ["typo"])


@pytest.mark.parametrize(
    ("own_uid", "switch", "problems"),
    [
        (0, True, ["", "does not exist"]),
        (2, True, ["is not root", "does not exist"]),
        (2, False, ["", ""]),
    ],
)
def test_search_finds_the_problem_that_a_launch_would_have(monkeypatch, own_uid, switch, problems):
    monkeypatch.setattr("os.geteuid", lambda: own_uid)
    found = search.answer(AccountQuery(names=["ann", "deleted"]), Users(switch=switch)).accounts
    assert [each.exists for each in found] == [True, False]
    for account, problem in zip(found, problems, strict=True):
        assert problem in account.problem
        assert bool(problem) == bool(account.problem)


async def test_search_that_hangs_ends_with_an_error(monkeypatch):
    monkeypatch.setattr(search, "TIMEOUT_S", 0.05)
    hanging = search.AccountSearch(switch=True)
    hanging.argv = ["sleep", "infinity"]
    assert "did not answer" in (await hanging.find(AccountQuery(names=["ann"]))).error


def test_everyone_means_the_personal_accounts_that_have_a_shell(monkeypatch):
    rows = {"ann": (1000, "/bin/sh"), "postgres": (999, "/bin/sh"), "gone": (1001, "/bin/false")}
    rows["nobody"] = (65534, "/bin/sh")
    entries = [pwd.struct_passwd((n, "", u, 99, "", "/", s)) for n, (u, s) in rows.items()]
    monkeypatch.setattr(pwd, "getpwall", lambda: entries)
    monkeypatch.setattr(pwd, "getpwuid", {each.pw_uid: each for each in entries}.__getitem__)
    monkeypatch.setattr(pwd, "getpwnam", {each.pw_name: each for each in entries}.__getitem__)
    monkeypatch.setattr("os.getgrouplist", lambda _, gid: [gid])
    admission = Admission(("h1",), {"*": "lab/{user}"})
    assert database.report_login(1000, "k", admission) == Report("ann", ["*"], "k")
    with pytest.raises(Forbidden, match="none of the admitted groups"):
        database.report_login(999, "k", admission)
    assert database.members_of(["*"]) == ({"ann": ["*"]}, [])
