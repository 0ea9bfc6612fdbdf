"""The schedule, rotation and disk use of a master's own backups."""

from unittest import mock

import pytest

from master.backup import directory, file, leader
from master.backup.flags import BackupFlags, check_backup_flags
from master.backup.rotation import Rotation
from mesos_py.errors import InvalidValue
from mesos_py.v1.registry_pb2 import Cluster
from tests.kit.master.backups import RECORDS

HOUR_S = 3600.0


class Leader:
    """A leader that keeps two backups, on a disk that has room for `room` of them."""

    def __init__(self, path):
        self.path, self.now_s, self.room = path, 0.0, 100
        self.records = {key: RECORDS[key] for key in ("cluster", "jobs/job/a")}
        self.term = mock.MagicMock(epoch=1, lease=mock.AsyncMock(), registry_suspect=False)
        self.term.shell.core.cluster.registry.encoded = lambda _: self.records
        self.leadership = mock.Mock(term=self.term)
        uploads = mock.Mock(open=mock.AsyncMock(return_value={}))
        backups = leader.LeaderBackups(self.leadership, uploads, mock.AsyncMock())
        self.rotation = Rotation(path, BackupFlags(backup_keep=2), backups)

    def disk_usage(self, _):
        sizes = [each.stat().st_size for each in self.path.iterdir()]
        return mock.Mock(total=10_000, free=1000 + self.room * max(sizes, default=99) - sum(sizes))

    async def after(self, *pauses_s, wall_s=2e9):
        """Let time pass, and return the numbers of the backups."""
        for pause_s in pauses_s:
            self.now_s += pause_s
            await self.rotation.tick(self.now_s, wall_s)
        return [int(each.name.split("-")[1]) for each in directory.headers(self.path)]


@pytest.fixture
async def master(tmp_path, monkeypatch):
    made = Leader(tmp_path / "backups")
    monkeypatch.setattr(directory.shutil, "disk_usage", made.disk_usage)
    assert await made.after(0, 59) == []
    assert await made.after(1, HOUR_S - 1) == [1]
    assert await made.after(1) == [1, 2]
    return made


async def test_oldest_backup_is_rotated_away_after_the_clock_jumps_back(master, monkeypatch):
    monkeypatch.setattr(file, "time", mock.Mock(time_ns=lambda: 10**18))
    assert await master.after(HOUR_S, HOUR_S, wall_s=1e9) == [3, 4]


@pytest.mark.parametrize(("age_s", "wanted"), [(10, [1, 2]), (HOUR_S, [2, 3]), (-1e6, [2, 3])])
async def test_new_term_continues_the_schedule_of_the_newest_file(master, age_s, wanted):
    master.leadership.term = None
    assert await master.after(HOUR_S) == [1, 2]
    master.leadership.term = master.term
    assert await master.after(0, 60, wall_s=master.rotation.last_success_s + age_s) == wanted


@pytest.mark.parametrize(
    "records",
    [
        {"cluster": RECORDS["cluster"]},
        {"cluster": Cluster(id="new").SerializeToString(), "jobs/job/b": b""},
    ],
)
async def test_backups_of_an_empty_or_new_registry_leave_the_good_ones(master, records):
    master.records = records
    assert await master.after(HOUR_S, HOUR_S, HOUR_S) == [1, 2, 4, 5]


async def test_suspect_registry_is_not_backed_up(master):
    master.term.registry_suspect = True
    assert (await master.after(HOUR_S), master.rotation.failing) == ([1, 2], True)


async def test_full_disk_deletes_an_old_backup_only_if_the_new_one_then_fits(master):
    master.room = 1
    assert (await master.after(HOUR_S), master.rotation.failing) == ([1, 2], True)
    master.room = 2
    assert (await master.after(60), master.rotation.failing) == ([2, 3], False)


async def test_backup_without_an_upload_is_written_once_and_counts_as_failing(master):
    master.records = RECORDS
    assert (await master.after(HOUR_S, 60), master.rotation.failing) == ([2, 3], True)


@pytest.mark.parametrize("flags", [{"backup_keep": 3}, {"backup_interval_s": 5}])
def test_backup_flags_require_a_directory(flags):
    with pytest.raises(InvalidValue, match="requires --backup-dir"):
        check_backup_flags(BackupFlags(**flags))
