"""The security directories and policy copies that each release wrote are still read in full."""

import pytest
from google.protobuf.json_format import MessageToDict

from mesos_py.security.authority import Authority
from mesos_py.security.defaults import Defaults
from mesos_py.security.directory.state import State, read_state
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard
from mesos_py.security.identity import Identity
from mesos_py.security.policy.contents import PolicyText
from mesos_py.security.policy.directory import PolicyDirectory
from mesos_py.security.policy.keeper import PolicyKeeper
from tests.compat.retention import assert_retains, load, since


@since("0.2.0")
def test_security_directory_from_an_earlier_release_is_readable(stored):
    authority = Authority(stored / "security")
    assert [(each.principal, each.kind, each.revoked) for each in authority.issued()] == [
        ("a1", "certificate", False),
        ("admin", "certificate", False),
        ("alice", "certificate", False),
        ("master", "certificate", False),
        ("sam", "certificate", True),
        ("web", "token", False),
    ]
    authorizer = authority.authorizer()
    assert authorizer.is_administrator("admin")
    assert not authorizer.is_administrator("alice")
    # Git does not keep file modes.
    (stored / "security/alice/key.pem").chmod(0o600)
    assert Identity.from_directory(stored / "security/alice").uses_tls


@since("0.3.0")
def test_authority_state_and_identity_defaults_from_an_earlier_release_are_read_in_full(fixtures):
    directory = fixtures / "security"
    assert read_state(directory / "ca/state.json") == State("m1:5060", ("sam",))
    assert Defaults.from_directory(directory / "alice") == Defaults("m1:5060", "db", "nobody")


@since("0.3.0")
def test_security_directory_from_an_earlier_release_remembers_the_policies_that_it_had(fixtures):
    directory = PolicyDirectory(fixtures / "security")
    # With no files of its own to compare, only the directory's history can vouch for a policy.
    assert directory.unknown_parts(directory.read(), PolicyText()) == []
    assert directory.unknown_parts(PolicyText.of("{}", "", ""), PolicyText()) == ["acls"]


@since("0.3.0")
@pytest.mark.parametrize("daemon", ["master", "a"])
def test_policy_copy_from_an_earlier_release_is_enforced(stored, daemon):
    guard = Guard(SecurityFlags(acls='{"permissive": true}'))
    keeper = PolicyKeeper(guard, stored / "tenants" / daemon)

    written = load(stored / "tenants/policy.json")
    assert_retains(MessageToDict(keeper.revision), written["revision"])
    assert keeper.text == PolicyText.of(**written["policy"])
    authorizer = guard.policy.authorizer
    assert [authorizer.is_administrator(name) for name in ("admin", "alice")] == [True, False]
    assert len(guard.revocations.entries) == 1
