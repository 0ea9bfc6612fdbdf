"""The security directory of `mesos-py local --secure` across restarts."""

import datetime

import pytest

from mesos_py.cli.commands.local.identities import prepare, record_master
from mesos_py.errors import InvalidValue
from mesos_py.security.authority import Authority
from mesos_py.security.authorization.actions import Action


def certificates(directory):
    return {path.parent.name: path.read_bytes() for path in directory.glob("*/cert.pem")}


def test_local_cluster_restart_issues_only_missing_expiring_or_revoked_certificates(tmp_path):
    prepare(tmp_path, 2)
    authority = Authority(tmp_path)
    authority.issue_certificate("master", ["127.0.0.1"], datetime.timedelta(days=3))
    authority.revoke("agent-2")
    before = certificates(tmp_path)
    prepare(tmp_path, 3)
    after = certificates(tmp_path)
    assert {name for name in after if after[name] != before.get(name)} == {
        "master",
        "agent-2",
        "agent-3",
    }
    assert authority.hosts_of("agent-3") == ("127.50.0.3",)
    assert authority.authorizer().decide("agent-3", Action.REGISTER_AGENTS, None).allowed


def test_local_cluster_restart_keeps_edited_acls(tmp_path):
    prepare(tmp_path, 1)
    acls = tmp_path / "policy" / "acls.json"
    acls.write_text('{"permissive": true}')
    prepare(tmp_path, 1)
    assert acls.read_text() == '{"permissive": true}'


def test_local_cluster_rejects_a_security_directory_it_did_not_create(tmp_path):
    (tmp_path / "notes").touch()
    with pytest.raises(InvalidValue, match="was not created by"):
        prepare(tmp_path, 1)


def test_local_cluster_identities_default_to_the_current_master_address(tmp_path):
    prepare(tmp_path, 1)
    authority = Authority(tmp_path)
    for name, master in (("ann", "127.0.0.1:7000"), ("bob", "127.0.0.1:7001")):
        record_master(tmp_path, master)
        authority.issue_certificate(name, [])
        assert {authority.defaults_of(each).master for each in ("admin", "ann", name)} == {master}


def test_local_cluster_keeps_a_default_master_set_by_the_operator(tmp_path):
    prepare(tmp_path, 1)
    authority = Authority(tmp_path)
    authority.set_master("tunnel.example:9000")
    authority.issue_certificate("ann", [])
    record_master(tmp_path, "127.0.0.1:7000")
    assert authority.master == authority.defaults_of("ann").master == "tunnel.example:9000"
