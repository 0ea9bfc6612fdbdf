"""Root on a master, and the copies of the security directory that the masters keep."""

import datetime
import os
import shutil

import pytest

from mesos_py.cli.main import run
from mesos_py.errors import Unauthenticated
from mesos_py.security.authority import Authority
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.rights import authorizer_of
from mesos_py.security.directory import copies, places, rotation
from mesos_py.security.directory.cluster import ClusterDirectory
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard, Realm
from mesos_py.security.identity import Identity
from mesos_py.security.logins import lookup
from mesos_py.security.policy.directory import PolicyDirectory

DAY = datetime.timedelta(1)


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Return the directory of a master's host, on which this process is root."""
    monkeypatch.setattr("os.fsync", lambda _: None)
    made = ClusterDirectory.ensure(tmp_path / "cluster", {"m1": 1})
    token = made.master_token("m1", DAY)
    (master := tmp_path / "master").mkdir()
    (master / "issuer.pem").write_text(token.credential)
    (master / "ca.pem").write_text(token.ca)
    (tmp_path / "master.conf").write_text('[master]\nissuer-masters = ["m1"]\n')
    monkeypatch.setattr(lookup, "ISSUER", master / "issuer.pem")
    monkeypatch.setattr(lookup, "_ROOT_DIRECTORY", tmp_path / "run")
    monkeypatch.setattr(lookup, "_named", [])
    monkeypatch.setattr(places, "ON_MASTER", tmp_path / "cluster")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.delenv(lookup.SOCKET_VARIABLE, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return made


def caller_of(authority, certificate):
    flags = SecurityFlags(security_dir=authority.issue_certificate("server", ["m1"]))
    guard = Guard(flags.with_security_defaults(), [Realm.AGENTS])
    return guard.caller(Realm.AGENTS, None, certificate.read_bytes(), "")


def copy_of(cluster, path):
    copies.update(path, cluster.authority.directory)
    return Authority(path)


def edit(authority, name):
    with PolicyDirectory(authority.directory).recording():
        authority.grant(name, grants.ADMIN)


def test_root_on_a_master_is_an_administrator_until_that_master_is_revoked(cluster, tmp_path):
    assert Identity.from_environment().defaults.master == "m1:5060"
    caller = caller_of(cluster.authority, tmp_path / "run/cert.pem")
    assert (caller.principal, caller.may_all(*Action)) == ("@root", True)
    cluster.authority.revoke("admin")
    assert caller_of(cluster.authority, tmp_path / "run/cert.pem").may_all(*Action)
    cluster.authority.revoke("masters/m1")
    with pytest.raises(Unauthenticated, match="revoked"):
        caller_of(cluster.authority, tmp_path / "run/cert.pem")


def test_roots_login_is_not_used_by_others_for_other_clusters_or_with_credentials(
    cluster, monkeypatch
):
    assert lookup.find({}, "m1:5060") is not None
    assert lookup.find({}, "127.0.0.1:5999") is None
    assert lookup.find({"MESOS_PY_IDENTITY": "elsewhere"}) is None
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(lookup, "SOCKET", lookup.ISSUER.with_name("absent"))
    assert lookup.find({}) is None


def test_policy_that_denies_everything_does_not_lock_out_root():
    deny = [{"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]
    authorizer = authorizer_of({"permissive": False, "run_tasks": deny})
    assert authorizer.is_administrator("@root")
    assert authorizer.decide("@root", Action.RUN_TASKS, "ann").allowed
    for other in ("root", "@Root", "@root ", "@rooted", None):
        assert not authorizer.decide(other, Action.RUN_TASKS, "ann").allowed


def test_security_command_without_a_directory_uses_the_masters_and_needs_root(
    cluster, monkeypatch, capsys
):
    assert run(["security", "list"]) == 0
    assert "masters/m1" in capsys.readouterr().out
    assert run(["security", "rights", "./mistyped", "admin"]) == 2
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert run(["security", "list"]) != 0
    assert "with sudo" in capsys.readouterr().err


def test_revocation_covers_a_certificate_that_another_copy_has_issued(cluster, tmp_path):
    other = copy_of(cluster, tmp_path / "other")
    cluster.authority.grant("ann", grants.ADMIN)
    certificate = other.issue_certificate("ann") / "cert.pem"
    assert caller_of(cluster.authority, certificate).principal == "ann"
    assert cluster.authority.revoke("ann") == []
    with pytest.raises(Unauthenticated, match="revoked"):
        caller_of(cluster.authority, certificate)
    renewed = cluster.authority.issue_certificate("ann") / "cert.pem"
    assert caller_of(cluster.authority, renewed).principal == "ann"


def test_outdated_copy_adds_its_certificates_but_never_its_masters_or_keys(cluster, tmp_path):
    current, old = cluster.authority, copy_of(cluster, tmp_path / "old")
    ClusterDirectory.ensure(current.directory, {"m2": 1})
    rotation.rotate(current)
    old.issue_certificate("ann")
    old.revoke("masters/m1")
    copies.update(current.directory, old.directory)
    assert "ann" in {each.principal for each in current.issued()}
    assert (cluster.master_ids, len(current.ca.trusted())) == ({"m2": 1}, 2)

    for _ in range(2):
        rotation.rotate(current)
    copies.update(old.directory, current.directory)
    assert old.ca.state().master_ids == {"m2": 1}
    assert old.ca.signer().pem == current.ca.signer().pem


def test_policy_is_replaced_by_its_successor_but_a_separate_edit_is_kept(cluster, tmp_path):
    source = cluster.authority
    behind, diverged = copy_of(cluster, tmp_path / "behind"), copy_of(cluster, tmp_path / "own")
    edit(source, "ann")
    edit(diverged, "bob")
    copies.update(source.directory, behind.directory)
    for each in (behind, diverged):
        copies.update(each.directory, source.directory)
    assert behind.authorizer().is_administrator("ann")
    assert diverged.authorizer().is_administrator("bob")


def test_directories_of_two_clusters_are_told_apart_also_without_their_keys(cluster, tmp_path):
    own, other = cluster.authority.directory, tmp_path / "other"
    ClusterDirectory.ensure(other, {"m1": 1})
    shutil.copytree(own / "admin", tmp_path / "laptop/admin")
    assert copies.is_same_cluster(tmp_path / "laptop", own)
    assert not copies.is_same_cluster(tmp_path / "laptop", other)
