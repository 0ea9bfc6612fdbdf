"""ACLs that an operator writes must have `permissive`, but stored policies need not."""

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard
from mesos_py.security.policy import contents
from mesos_py.security.policy.directory import PolicyDirectory


def test_acls_without_the_key_neither_start_a_daemon_nor_can_be_applied(tmp_path):
    (path := tmp_path / "policy/acls.json").parent.mkdir()
    path.write_text('{"view_flags": []}')
    with pytest.raises(InvalidValue, match='lacks the key "permissive"'):
        Guard(SecurityFlags(acls=str(path)))
    with pytest.raises(InvalidValue, match='lacks the key "permissive"'):
        PolicyDirectory(tmp_path).read()


def test_stored_policy_without_the_key_keeps_its_meaning():
    rules = contents.parse(contents.PolicyText.of("{}", "", ""), None)
    assert rules.authorizer.permissive
