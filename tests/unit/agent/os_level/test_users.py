"""Lookup of the user that a task's process runs as."""

import os
import pwd

import pytest

from agent.os_level.users import Users
from mesos_py.errors import Refused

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
