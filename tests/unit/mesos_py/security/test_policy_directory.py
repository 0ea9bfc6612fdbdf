"""The record of the policies that a security directory has had."""

import json
import shutil

from mesos_py.security.policy.contents import PolicyText
from mesos_py.security.policy.directory import HISTORY_FILE, PolicyDirectory


def test_security_directory_recognizes_its_past_policies_but_a_stale_copy_not_newer_ones(
    security, tmp_path
):
    own = PolicyDirectory(tmp_path / "s")
    old = PolicyDirectory(shutil.copytree(tmp_path / "s", tmp_path / "old", symlinks=True))
    first = own.read()
    security("issue", "user", "ann", "--run-as", "web", "--token")
    assert own.unknown_parts(first, own.read()) == []
    assert old.unknown_parts(own.read(), old.read()) == ["acls", "tokens"]


def test_replacing_the_security_policy_backs_up_the_files_that_differ(security, tmp_path):
    files = PolicyDirectory(tmp_path / "s")
    before = files.read()
    fetched = before._replace(acls='{"permissive": true}')
    (backup,) = files.replace(fetched)
    assert (files.read(), backup.read_text().strip()) == (fetched, before.acls)


def test_security_policy_history_in_format_1_is_readable(tmp_path):
    content = {"format": 1, "digests": ["44136fa355b3678a1146ad16f7e8649e"]}
    (tmp_path / HISTORY_FILE).write_text(json.dumps(content))
    assert PolicyDirectory(tmp_path).unknown_parts(PolicyText("{}"), PolicyText()) == []
