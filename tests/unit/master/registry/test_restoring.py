"""Restores are atomic, and undo no revocation."""

import itertools
import random
import shutil

import pytest

from master.registry import restoring
from master.registry.base import FORMAT
from master.registry.restored_policy import policy_after_restore
from master.registry.snapshot import Snapshot
from master.standby_policy import is_rolled_back
from mesos_py.errors import Conflict
from mesos_py.security.authority import Authority
from mesos_py.security.policy import contents
from mesos_py.security.tls.revocation import parse_revocations
from mesos_py.v1.registry_pb2 import Cluster, Head
from mesos_py.v1.security_pb2 import Revision
from tests.kit.master.backups import RECORDS
from tests.kit.master.fake_tree import World
from tests.kit.master.on_fake_tree import PATH, OnFake


@pytest.mark.long
async def test_restore_that_stops_after_any_transaction_leaves_the_old_or_the_new_registry():
    old, world = {"jobs/job/old": b"x"}, World()
    big = {f"jobs/job/{n}": random.Random(n).randbytes(200_000) for n in range(10)}
    backup = restoring.with_restoration(Snapshot(40, big, format=5), 0, resume_runs=False)
    await (storage := OnFake(world)).claim()
    await storage.write([old])
    start, outcomes = len(world.states), []
    await restoring.restore(OnFake(world), backup, force=True)
    for nodes in world.states[start:]:
        crashed = World([nodes])
        raw = (await OnFake(crashed).peek_all()).records
        if {k: v for k, v in raw.items() if "restoring" not in k} not in (old, backup.records):
            assert Head.FromString(nodes[f"{PATH}/head"][0]).format == 5
            outcomes.append("half")
        claimed = await restoring.SettledStorage(OnFake(crashed)).claim()
        assert claimed.records == old or (claimed.records == backup.records and claimed.epoch > 40)
        assert await OnFake(crashed).peek_all() == claimed
        assert claimed.format == (FORMAT if claimed.records == old else 5)
        outcomes.append("old" if claimed.records == old else "new")
    assert set(outcomes) == {"old", "half", "new"}


def test_later_state_of_the_same_cluster_needs_force_unless_it_is_suspect():
    current, backup = Snapshot(8, {"cluster": RECORDS["cluster"]}), Snapshot(7, RECORDS)
    with pytest.raises(Conflict, match="newer"):
        restoring.require_replaceable(current, backup)
    restoring.require_replaceable(current, backup, suspect=True)
    restoring.require_replaceable(Snapshot(9, {"agent/1": b"", "owners": b""}), backup)


@pytest.mark.parametrize("own", [Cluster(id="one"), Cluster(id="emptied", former_ids=["one"])])
def test_new_cluster_cannot_replace_the_original_even_without_jobs(own):
    backup = restoring.with_restoration(Snapshot(7, RECORDS), 0, resume_runs=False)
    current = Snapshot(1, {"cluster": own.SerializeToString()})
    with pytest.raises(Conflict, match="belongs to cluster one; --new-cluster needs"):
        restoring.require_replaceable(current, restoring.as_new_cluster(backup), suspect=True)


def test_new_cluster_needs_a_backup_with_a_cluster_id():
    with pytest.raises(Conflict, match="cluster ID"):
        restoring.as_new_cluster(restoring.with_restoration(Snapshot(7, {}), 0, resume_runs=False))


def policy(authority, version, acls):
    crl = (authority.directory / "policy" / "crl.pem").read_text()
    revision = contents.pack(contents.PolicyText.of(acls, "", crl))
    revision.version = version
    return revision.SerializeToString()


@pytest.mark.parametrize(("version", "diverged"), list(itertools.product((1, 5, 9), (False, True))))
def test_restored_policy_keeps_the_revocations_of_both_policies(tmp_path, version, diverged):
    authority = Authority.create(tmp_path / "ca", ["localhost"])
    for name in ("ann", "bob"):
        authority.issue_certificate(name)
    copy = Authority(shutil.copytree(tmp_path / "ca", tmp_path / "copy", symlinks=True))
    authority.revoke("ann")
    backup = policy(authority, 5, "backup")
    (later := copy if diverged else authority).revoke("bob")
    result = policy_after_restore(policy(later, version, "current"), backup)
    text = contents.unpack(Revision.FromString(result))
    assert len(parse_revocations("", "", text.crl.encode()).entries) == 2
    assert text.acls == ("current" if version > 5 else "backup")
    assert Revision.FromString(result).version >= max(version, 6)
    assert policy_after_restore(result, backup) == result


def test_policy_of_a_replaced_authority_is_not_restored(tmp_path):
    old, new = (Authority.create(tmp_path / name, ["localhost"]) for name in "ab")
    assert policy_after_restore(policy(new, 1, "new"), policy(old, 5, "old")) == policy(
        new, 1, "new"
    )


@pytest.mark.parametrize(
    ("version", "at", "ignored"), [(4, 9, True), (1, 11, False), (6, 9, False)]
)
def test_standby_ignores_only_a_policy_from_before_its_own(version, at, ignored):
    cached = Revision(version=5, applied={"nanoseconds": 10})
    assert is_rolled_back(Revision(version=version, applied={"nanoseconds": at}), cached) == ignored
