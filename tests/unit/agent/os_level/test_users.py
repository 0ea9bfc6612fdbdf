"""Lookup of the user that a task's process runs as."""

import contextlib
import os
import pwd
from types import SimpleNamespace

import pytest

from agent.os_level.users import Users
from mesos_py.errors import Refused
from tests.kit.squashed_fs import GROUP, squashed_home

ME = pwd.getpwuid(os.geteuid()).pw_name


def test_empty_user_name_resolves_to_the_agents_own_user():
    user = Users().known("")
    assert user is not None
    assert (user.uid, user.gid, user.switch) == (os.geteuid(), os.getegid(), None)


def test_user_lookup_is_cached():
    users = Users()
    assert users.known(ME) is None
    found = users.find(ME)
    assert found.uid == os.geteuid()
    assert users.known(ME) is found
    assert users.find(ME) is found


def test_an_unknown_user_is_refused_by_name():
    with pytest.raises(Refused, match="'no-such-user' does not exist"):
        Users().find("no-such-user")


@pytest.mark.needs("root")
def test_root_may_become_another_user_with_that_users_groups():
    entry = pwd.getpwnam("nobody")
    user = Users().find("nobody")
    assert user.switch is not None
    uid, gid, groups = user.switch
    assert (uid, gid) == (entry.pw_uid, entry.pw_gid) == (user.uid, user.gid)
    assert entry.pw_gid in groups


def test_non_root_agent_refuses_to_switch_user(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 12345)
    with pytest.raises(Refused, match="this agent is not root"):
        Users().find("root")


@pytest.mark.parametrize(("home", "expected"), [("/usr", "/usr"), ("/no/such/home", "/sandbox")])
def test_home_is_the_users_directory_if_it_exists_and_else_the_sandbox(monkeypatch, home, expected):
    entry = pwd.struct_passwd(("ann", "x", os.geteuid(), os.getegid(), "", home, "/bin/sh"))
    monkeypatch.setattr(pwd, "getpwnam", lambda _: entry)
    given = {"MESOS_SANDBOX": "/sandbox", "LOGNAME": "own"}
    assert Users().find("ann").environment(given) == {"HOME": expected, "USER": "ann", **given}


def test_other_spelling_of_a_name_gets_the_accounts_own_name_and_groups(monkeypatch):
    entry = pwd.struct_passwd(("ann@ad", "x", 1987601105, 513, "", "/usr", "/bin/sh"))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(pwd, "getpwnam", lambda _: entry)
    monkeypatch.setattr(os, "getgrouplist", lambda name, gid: [gid, *[44] * (name == "ann@ad")])
    user = Users().find("ANN@AD")
    assert (user.name, user.switch) == ("ann@ad", (1987601105, 513, [513, 44]))


@pytest.mark.needs("root")
@pytest.mark.skipif(not os.access("/dev/fuse", os.W_OK), reason="needs /dev/fuse")
@pytest.mark.parametrize(
    ("groups", "name", "is_kept"),
    [([GROUP], "project", True), ([GROUP], "missing", False), ([], "project", True)],
    ids=["present", "missing", "closed-to-the-user"],
)
def test_home_that_root_cannot_see_is_dropped_only_if_the_user_finds_it_missing(
    tmp_path, monkeypatch, groups, name, is_kept
):
    # Use a relative path, because other users cannot enter the parents of tmp_path.
    entry = pwd.struct_passwd(("ann", "x", 7, 7, "", name, "/bin/sh"))
    monkeypatch.setattr(pwd, "getpwnam", lambda _: entry)
    monkeypatch.setattr(os, "getgrouplist", lambda *_: groups)
    with squashed_home(tmp_path / "nfs") as parent, contextlib.chdir(parent):
        assert Users().find("ann").home == (name if is_kept else "")


def test_missing_home_is_logged_once(monkeypatch):
    entry = pwd.struct_passwd(("ann", "x", os.geteuid(), os.getegid(), "", "/no/home", "/bin/sh"))
    logged = []
    monkeypatch.setattr(pwd, "getpwnam", lambda _: entry)
    monkeypatch.setattr("agent.os_level.users._CACHE_TTL_S", -1)
    monkeypatch.setattr(
        "agent.os_level.users.log", SimpleNamespace(warning=lambda _, **facts: logged.append(facts))
    )
    users = Users()
    assert users.find("ann") == users.find("ann")
    assert logged == [{"user": "ann", "home": "/no/home"}]
