"""The backup file, and the commands that need no master."""

import json
from pathlib import Path

import pytest

from master.backup import file
from master.registry import sqlite
from master.uploads.store import path_of
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.cli.main import run
from mesos_py.errors import InvalidValue, TooLarge
from mesos_py.v1.registry_pb2 import Restoration
from tests.kit.master.backups import DIGEST, RECORDS, UPLOAD, write_backup

FIXTURES = Path(__file__).parents[3] / "fixtures"
# Written once by the version that introduced the format. Never regenerate it.
FORMAT_1 = FIXTURES / "backup-format-1.backup"


@pytest.fixture
def cli(capsys):
    return lambda *words: (run(["registry", *map(str, words)]), "".join(capsys.readouterr()))


def test_format_1_restores_its_records_and_uploads(cli, tmp_path):
    assert cli("restore", FORMAT_1, "--work-dir", tmp_path, "--resume-runs")[0] == 0
    stored = sqlite.peek_all(tmp_path)
    assert Restoration.FromString(stored.records.pop("restoration")).resume_runs
    assert (stored.epoch, stored.records) == (8, RECORDS)
    assert path_of(tmp_path, "ann", DIGEST).read_bytes() == UPLOAD


@pytest.mark.parametrize("number", range(1, sqlite.FORMAT + 1))
def test_backup_and_restore_keep_the_records_and_format_of_a_registry(cli, tmp_path, number):
    (tmp_path / sqlite.NAME).write_bytes(
        (FIXTURES / f"registry-format-{number}.sqlite").read_bytes()
    )
    cli("backup", tmp_path / "b", "--work-dir", tmp_path)
    cli("restore", tmp_path / "b", "--work-dir", tmp_path / "new")
    user_version = (tmp_path / "new" / sqlite.NAME).read_bytes()[60:64]
    assert int.from_bytes(user_version) == number
    assert (
        sqlite.peek_all(tmp_path).records.items()
        < sqlite.peek_all(tmp_path / "new").records.items()
    )


def test_every_flipped_byte_and_truncation_is_detected(tmp_path):
    good, path = FORMAT_1.read_bytes(), tmp_path / "b"
    for at in range(len(good)):
        for bad in (good[:at], good[:at] + bytes([good[at] ^ 0x80]) + good[at + 1 :]):
            path.unlink(missing_ok=True)  # ext4 flushes a file that is truncated and rewritten.
            path.write_bytes(bad)
            with path.open("rb") as opened, pytest.raises(InvalidValue):
                file.read(opened, "b")


def test_incomplete_download_leaves_the_previous_private_file(tmp_path):
    good = write_backup(path := tmp_path / "b").read_bytes()
    with pytest.raises(InvalidValue, match="checksum"):
        file.write(path, iter([good[:-1]]))
    assert (list(tmp_path.iterdir()), path.read_bytes()) == ([path], good)
    assert path.stat().st_mode & 0o777 == 0o600


def test_newer_backup_format_is_refused(cli, tmp_path):
    (tmp_path / "b").write_bytes(b"mesos-py backup 2\n")
    assert "upgrade mesos-py" in cli("inspect", tmp_path / "b")[1]


def test_record_that_zookeeper_could_not_store_is_refused(tmp_path):
    with pytest.raises(TooLarge):
        write_backup(tmp_path / "b", {"big": bytes(1 << 20)})


def test_inspect_counts_jobs_and_shows_no_secret(cli):
    text, as_json = cli("inspect", FORMAT_1)[1], cli("inspect", FORMAT_1, "--json")[1]
    assert {"cluster_id": "one", "jobs": 1, "uploads": 1}.items() < json.loads(as_json).items()
    assert "hunter2" not in text + as_json


def test_damaged_upload_is_left_out_and_reported_with_exit_code_1(cli, tmp_path):
    path = write_backup(tmp_path / "b", upload=b"rotten")
    for words in (["inspect"], ["restore", "--work-dir", tmp_path]):
        code, text = cli(*words, path)
        assert (code, DIGEST[:12] in text) == (1, True)
    assert "jobs/job/a" in sqlite.peek_all(tmp_path).records


def test_restore_over_jobs_needs_force_and_a_stopped_master(cli, tmp_path):
    words = "restore", FORMAT_1, "--work-dir", tmp_path
    cli(*words)
    assert "holds 1 job" in cli(*words)[1]
    lock = DirectoryLock(tmp_path)
    assert "stop that master" in cli(*words, "--force")[1]
    lock.release()
    assert cli(*words, "--force")[0] == 0


def test_backup_of_a_directory_without_a_registry_fails(cli, tmp_path):
    assert cli("backup", tmp_path / "b", "--work-dir", tmp_path)[0] == 1
    assert not list(tmp_path.iterdir())
