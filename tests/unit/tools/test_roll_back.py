"""What a rollback of the registry loses, and when it may continue unfinished runs."""

import json

import pytest

from master.registry.restoring import with_restoration
from master.registry.snapshot import Snapshot
from mesos_py.cli.commands.setup.files.roll_back import (
    job_records,
    may_resume_runs,
    registry_losses,
)
from mesos_py.v1.registry_pb2 import Cluster
from tests.compat.samples import FIXTURES


def test_migration_itself_is_no_loss():
    stored = json.loads((FIXTURES / "0.3.0/jobs/records.json").read_text())["records"]
    old = {key: value.encode() for key, value in stored.items()}
    new = old | job_records.changes(old)

    assert not list(registry_losses(Snapshot(1, old | {"owners": b""}, 5), Snapshot(2, new)))


def test_losses_name_each_job_and_submission_once():
    old = {"jobs/job/a": b'{"name": "web"}'}
    new = {
        "jobs/job/b": b'{"name": "train-1f"}',
        "jobs/submissions/record/007": b'{"job_id": "b", "name": "train", "user": "ann"}',
        "jobs/submissions/record/007/0": b"{}",
        "role/lab": b"",
    }

    assert list(registry_losses(Snapshot(1, old), Snapshot(2, new))) == [
        "work that was created since (1): submission 7 (train) of ann",
        "the later results and changes of earlier work (1): web",
        "later changes to role policies",
    ]


@pytest.mark.parametrize(
    ("backup", "losses", "expected"),
    [
        (Snapshot(1, {}), [], True),
        (Snapshot(1, {}), ["a job"], False),
        (Snapshot(1, {"jobs/held/a": b"1"}), [], False),
        (Snapshot(1, {"cluster": Cluster(awaits_agents=True).SerializeToString()}), [], False),
        (with_restoration(Snapshot(1, {}), 0, resume_runs=False), [], False),
    ],
)
def test_runs_resume_only_if_no_restore_has_put_them_in_doubt(backup, losses, expected):
    assert may_resume_runs(backup, losses) is expected
