import grp
import pwd

import pytest

from agent.accounts import database
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.security.logins.admission import Admission
from mesos_py.security.logins.vouching import Report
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
