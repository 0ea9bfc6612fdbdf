"""Replacement of the certificate authority, and versions of the security directory."""

import contextlib
import datetime
import itertools
import os
import shutil
from pathlib import Path

import pytest

from mesos_py.errors import InvalidValue, Unauthenticated
from mesos_py.security.authority import Authority
from mesos_py.security.directory.rotation import rotate
from mesos_py.security.directory.state import Stage
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard, Realm
from mesos_py.security.identity import Identity
from mesos_py.security.tls import certificates

pytestmark = pytest.mark.long

VERSION_1 = Path(__file__).parents[3] / "fixtures" / "security-directory-format-1"


def guard_of(directory):
    return Guard(SecurityFlags(security_dir=directory).with_security_defaults(), set(Realm))


def login(guard, directory):
    return guard.caller(Realm.READ, None, (directory / "cert.pem").read_bytes(), "").principal


def valid(authority):
    return sorted((each.principal, each.hosts) for each in authority.issued() if each.is_valid)


def test_each_ca_rotation_stage_interoperates_with_the_previous_stage(security, tmp_path):
    current = tmp_path / "s"
    for number, stage in enumerate(Stage, 1):
        previous = shutil.copytree(current, tmp_path / stage)
        code, output = security("rotate-ca")
        assert (code, f"Stage {number} of 3 ({stage})" in output) == (0, True)
        assert f"  {current}/master\n" in output
        for server, client in itertools.permutations((previous, current)):
            assert login(guard_of(server / "master"), client / "admin") == "admin"
            served = Identity.from_directory(server / "master").tls().chain
            assert Identity.from_directory(client / "admin").tls().trust.path(served)
    assert (current / "admin/ca.pem").read_bytes() == (current / "ca/cert.pem").read_bytes()
    assert {each.name for each in (current / "ca").glob("*.pem")} == {"cert.pem", "key.pem"}


def test_policy_revokes_the_old_ca_on_a_daemon_that_still_trusts_it(security, tmp_path):
    authority = Authority(tmp_path / "s")
    old, old_ca = shutil.copytree(tmp_path / "s/admin", tmp_path / "old"), authority.ca.signer()
    rotate(authority)
    rotate(authority)
    guard = guard_of(tmp_path / "s/master")
    both = (tmp_path / "s/master/ca.pem").read_bytes()
    rotate(authority)
    # A later revocation must keep the old authority's list.
    authority.revoke(authority.issue_token("web").name)
    (tmp_path / "s/master/ca.pem").write_bytes(both)
    guard.reload()
    with pytest.raises(Unauthenticated, match="certificate with serial number"):
        login(guard, old)
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    unrecorded = certificates.issue(old_ca, "admin", (), now, day).certificate
    with pytest.raises(Unauthenticated, match=r"authority .* was revoked"):
        guard.caller(Realm.READ, None, certificates.pem_of(unrecorded), "")


def test_ca_rotation_keeps_certificate_expiry_and_skips_revoked_and_expired_principals(
    security, tmp_path
):
    authority = Authority(tmp_path / "s")
    authority.issue_certificate("expired", (), datetime.timedelta(minutes=-1))
    shutil.rmtree(authority.issue_certificate("moved", ["h"], datetime.timedelta(days=2)))
    authority.issue_certificate("sam")
    rotate(authority)
    authority.revoke("sam")
    before = valid(authority)
    rotate(authority)
    assert rotate(authority).identities == ["admin", "master", "moved"]
    assert valid(authority) == before
    first, second = (each.expires for each in authority.issued() if each.principal == "moved")
    assert second - first < datetime.timedelta(hours=1)


def test_ca_rotation_stage_can_be_repeated_but_not_skipped(security, tmp_path):
    assert security("rotate-ca", "trust")[0] == 0
    bundle = (tmp_path / "s/admin/ca.pem").read_bytes()
    assert security("rotate-ca", "trust")[0] == 0
    code, output = security("rotate-ca", "finish")
    assert (code, "the next stage is 'reissue'" in output) == (1, True)
    assert (tmp_path / "s/admin/ca.pem").read_bytes() == bundle


def test_ca_rotation_stage_can_be_rerun_after_a_crash_at_any_write(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)
    replace, start = Path.replace, Authority.create(tmp_path / "start", ["m1"]).directory
    expected = {each for each, _ in valid(Authority(start))}
    for stage in Stage:
        for writes in itertools.count():
            copy = shutil.copytree(start, tmp_path / f"{stage}{writes}", symlinks=True)
            budget, crashed = iter(range(writes)), True

            def replace_or_crash(source, target, budget=budget):
                if next(budget, None) is None:
                    raise KeyboardInterrupt
                return replace(source, target)

            with monkeypatch.context() as patch, contextlib.suppress(KeyboardInterrupt):
                patch.setattr(Path, "replace", replace_or_crash)
                rotate(Authority(copy))
                crashed = False
            if not crashed:
                break
            assert rotate(Authority(copy)) == (stage, sorted(expected))
            assert Identity.from_directory(copy / "admin").uses_tls
            assert login(guard_of(copy / "master"), copy / "admin") == "admin"
        assert writes > 3
        start = copy


def test_version_1_security_directory_is_fully_readable_and_can_be_rotated(tmp_path):
    directory = shutil.copytree(VERSION_1, tmp_path / "v1", symlinks=True)
    authority = Authority(directory)
    assert [(each.principal, each.kind, each.revoked) for each in authority.issued()] == [
        ("a1", "certificate", False),
        ("admin", "certificate", False),
        ("alice", "certificate", False),
        ("master", "certificate", False),
        ("sam", "certificate", True),
        ("web", "token", False),
    ]
    assert (authority.master, authority.is_revoked("sam")) == ("m1:5060,m2:5060", True)
    before = valid(authority)
    for _ in Stage:
        rotate(authority)
    assert valid(authority) == before
    assert login(guard_of(directory / "a1"), directory / "alice") == "alice"
    assert (directory / "web/ca.pem").read_bytes() == (directory / "ca/cert.pem").read_bytes()


def test_security_directory_in_a_newer_format_is_refused(security, tmp_path):
    (tmp_path / "s/ca/state.json").write_text('{"format": 6}')
    with pytest.raises(InvalidValue, match="newer than this release"):
        Authority(tmp_path / "s")
