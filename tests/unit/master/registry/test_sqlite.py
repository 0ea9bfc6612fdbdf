"""The SQLite registry file: validation, full disks and file permissions."""

import contextlib
import resource
import shutil
import sqlite3
from pathlib import Path

import pytest

from master.core.roles.policies import read_role
from master.core.state import calendar
from master.core.state.registry import PLAN, SECURITY_POLICY
from master.plans import parser
from master.registry import sqlite
from master.registry.reserve import FREE_BYTES
from master.registry.sqlite import NAME, SqliteStorage
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.security.policy import contents
from mesos_py.v1 import security_pb2
from mesos_py.v1.calendar_pb2 import Reservation
from mesos_py.v1.plan_pb2 import Revision
from mesos_py.v1.registry_pb2 import Role
from tests.kit.master.storage_contract import StorageContract

pytestmark = pytest.mark.long

FIXTURES = Path(__file__).parents[3] / "fixtures"
# The plan in the format 3 fixture.
ACCOUNT = b"2\x0e\n\x03ann\x12\x03lab\x1a\x02h1"
POLICY = bytes.fromhex(
    "0801121e789ce312a9562a482dcacd2c2ece2c4b55b25228292a4dad0500528d07bc1a2062623236"
    "33303939303639623733633234633637633439616132636566313536"
)
REVISION = Revision(
    version=1,
    text="""\
schema = 1
consumer = [{ path = "eng", owned = 2 }]
plan = { name = "first", timezone = "UTC" }
group = [{ name = "all", slot = "cpus:1" }]
""",
    message="initial",
    author="ann",
    time=1_700_000_000,
)


class TestSqlite(StorageContract):
    @pytest.fixture
    def opening(self, tmp_path):
        return lambda: SqliteStorage(tmp_path)


@pytest.fixture
async def storage(tmp_path):
    made = SqliteStorage(tmp_path)
    await made.claim()
    yield made
    await made.close()


async def filled(work_dir: Path, records: dict[str, bytes]) -> None:
    made = SqliteStorage(work_dir)
    await made.claim()
    await made.write([records])
    await made.close()


def damage(work_dir: Path, statement: str) -> None:
    with sqlite3.connect(work_dir / NAME) as db:
        db.execute(statement)
    db.close()


async def read(work_dir: Path) -> dict[str, bytes]:
    made = SqliteStorage(work_dir)
    try:
        return (await made.claim()).records
    finally:
        await made.close()


def pragma(storage: SqliteStorage, statement: str) -> object:
    """Run the statement on the storage's own connection, in its thread."""
    return storage._thread.submit(lambda: storage._file._db.execute(statement).fetchone()).result()


def format_of(work_dir: Path) -> int:
    with contextlib.closing(sqlite3.connect(work_dir / NAME)) as db:
        return db.execute("PRAGMA user_version").fetchone()[0]


def refused(work_dir: Path, match: str) -> None:
    with pytest.raises(InvalidValue, match=match) as caught:
        SqliteStorage(work_dir)
    assert str(work_dir / NAME) in str(caught.value)


def test_sqlite_registry_database_files_are_accessible_only_to_their_owner(storage, tmp_path):
    files = [each for each in tmp_path.iterdir() if each.name.startswith(NAME)]
    assert len(files) == 3
    assert all(each.stat().st_mode & 0o077 == 0 for each in files)


def test_sqlite_registry_database_uses_wal_with_full_synchronous_commits(storage):
    assert pragma(storage, "PRAGMA journal_mode") == ("wal",)
    assert pragma(storage, "PRAGMA synchronous") == (2,)


# ---- Files that are not used -------------------------------------------------------------


def test_registry_refuses_a_foreign_sqlite_database(tmp_path):
    damage(tmp_path, "CREATE TABLE records (x)")
    refused(tmp_path, "is not a master registry")


async def test_newer_registry_format_is_refused_naming_its_version(tmp_path):
    await filled(tmp_path, {})
    damage(tmp_path, "PRAGMA user_version = 99")
    refused(tmp_path, f"has format 99, and this version supports up to {sqlite.FORMAT}")


@pytest.mark.parametrize("text", [b"rubbish " * 1000, b"SQLite format 3\0" + b"\xff" * 5000])
def test_registry_file_with_garbage_content_is_refused(tmp_path, text):
    (tmp_path / NAME).write_bytes(text)
    refused(tmp_path, "restore a backup, or move the file away")


async def test_damaged_sqlite_page_is_detected_on_open(tmp_path):
    await filled(tmp_path, {f"agent/{n}": b"x" * 500 for n in range(200)})
    content = bytearray((tmp_path / NAME).read_bytes())
    # Pages of 4096 bytes; the header of one of them in the middle of the records.
    assert len(content) > 10 * 4096
    content[8 * 4096 : 8 * 4096 + 100] = b"\xff" * 100
    (tmp_path / NAME).write_bytes(content)
    refused(tmp_path, "restore a backup, or move the file away")


async def test_damaged_registry_record_is_detected_on_open_and_named(tmp_path):
    await filled(tmp_path, {"agent/1": b"one", "agent/2": b"two"})
    damage(tmp_path, "UPDATE records SET data = x'00' WHERE key = 'agent/2'")
    refused(tmp_path, "is damaged at record 'agent/2'")
    damage(tmp_path, "UPDATE records SET data = 17")
    refused(tmp_path, "is damaged at record 'agent/1'")


async def test_registry_file_without_an_epoch_is_refused(tmp_path):
    await filled(tmp_path, {})
    damage(tmp_path, "DELETE FROM head")
    refused(tmp_path, "it has no epoch")


def test_sqlite_registry_refuses_a_missing_work_directory(tmp_path):
    refused(tmp_path / "missing", "cannot be opened: .*No such file")


async def test_empty_registry_database_file_is_initialized(tmp_path):
    (tmp_path / NAME).touch()
    await filled(tmp_path, {"agent/1": b"a"})
    assert await read(tmp_path) == {"agent/1": b"a"}


# ---- Writing that fails ------------------------------------------------------------------


async def test_registry_write_on_a_full_disk_fails_without_losing_records(storage, tmp_path):
    await storage.write([{"agent/1": b"one"}])
    # Simulate a full disk inside SQLite.
    pragma(storage, "PRAGMA max_page_count = 1")
    with pytest.raises(Unavailable, match=r"registry\.sqlite: the disk is full"):
        await storage.write([{"agent/1": None, "agent/2": b"x" * 2 * FREE_BYTES}])
    pragma(storage, "PRAGMA max_page_count = 100000")
    await storage.write([{"agent/3": b"three"}])
    assert await read(tmp_path) == {"agent/1": b"one", "agent/3": b"three"}


async def test_registry_write_over_the_file_size_rlimit_fails_without_losing_records(
    storage, tmp_path
):
    await storage.write([{"agent/1": b"one"}])
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, before[1]))
    try:
        with pytest.raises(Unavailable, match=r"registry\.sqlite: "):
            await storage.write([{"agent/1": None, "agent/2": b"x" * 500_000}])
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert await read(tmp_path) == {"agent/1": b"one"}


async def test_write_to_a_locked_registry_database_raises_unavailable(storage, tmp_path):
    pragma(storage, "PRAGMA busy_timeout = 1")
    other = sqlite3.connect(tmp_path / NAME, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    with pytest.raises(Unavailable, match="database is locked"):
        await storage.write([{"agent/1": b"a"}])
    other.execute("ROLLBACK")
    other.close()
    assert await read(tmp_path) == {}


async def test_sqlite_registry_wal_size_stays_bounded(storage, tmp_path):
    for n in range(300):
        await storage.write([{"agent/1": bytes([n % 256]) * 50_000}])
    assert (tmp_path / f"{NAME}-wal").stat().st_size < 8 * 1024 * 1024


# ---- Formats -----------------------------------------------------------------------------

RESERVATION = Reservation(
    name="demo",
    role="eng",
    start={"nanoseconds": 4 * 10**18},
    end={"nanoseconds": 5 * 10**18},
    lead={"nanoseconds": 10**12},
    resources=[{"name": "cpus", "type": "SCALAR", "scalar": {"value": 2}}],
    count=3,
    placements=[{"agent_id": "S1", "hostname": "host", "count": 3}],
)


@pytest.mark.parametrize("format", range(1, sqlite.FORMAT + 1))
async def test_a_registry_of_each_format_is_readable(tmp_path, format):
    """Read fixtures written once by the version that introduced each format.

    Never regenerate them.
    """
    shutil.copy(FIXTURES / f"registry-format-{format}.sqlite", tmp_path / NAME)
    made = SqliteStorage(tmp_path)
    claimed = await made.claim()
    await made.close()
    assert claimed.epoch == 43
    assert claimed.format == format
    markers = {"owners": 2, "role-limits": 7, "accounts": 8}
    assert claimed.records == {
        **{key: b"" for key, since in markers.items() if since <= format <= 8},
        "agent/S1": b"\n\x04host",
        "weight/eng": b"\t\x00\x00\x00\x00\x00\x00\x00@",
        "maintenance": b"",
        **({"owner/F1": b"\n\x03ann"} if format > 1 else {}),
        **({"plan/1": REVISION.SerializeToString()} if format > 2 else {}),
        **({SECURITY_POLICY: POLICY} if format > 3 else {}),
        **({f"jobs/upload/{'0' * 64}/ann": b""} if format > 4 else {}),
        **({"calendar/demo": RESERVATION.SerializeToString()} if format > 5 else {}),
        **({"role/eng": b"\n\x02@\x03"} if format > 6 else {}),
        **({SECURITY_POLICY: POLICY + ACCOUNT} if format > 7 else {}),
    }


async def test_the_plan_in_a_format_3_registry_still_parses(tmp_path):
    shutil.copy(FIXTURES / "registry-format-3.sqlite", tmp_path / NAME)
    assert format_of(tmp_path) == 3
    plan = parser.load(Revision.FromString((await read(tmp_path))[f"{PLAN}1"]).text)
    assert (plan.name, "eng" in plan.consumers) == ("first", True)


async def test_security_policy_in_a_format_4_registry_still_parses(tmp_path):
    shutil.copy(FIXTURES / "registry-format-4.sqlite", tmp_path / NAME)
    assert format_of(tmp_path) == 4
    revision = security_pb2.Revision.FromString((await read(tmp_path))[SECURITY_POLICY])
    assert (revision.version, contents.unpack(revision).acls) == (1, '{"permissive": true}')


async def test_advance_reservation_in_a_format_6_registry_still_parses(tmp_path):
    shutil.copy(FIXTURES / "registry-format-6.sqlite", tmp_path / NAME)
    assert format_of(tmp_path) == 6
    found = calendar.parse(Reservation.FromString((await read(tmp_path))["calendar/demo"]))
    assert (found.role, str(found.bundle), found.placed) == ("eng", "cpus:2", {"S1": 3})


async def test_role_limit_in_a_format_7_registry_still_parses(tmp_path):
    shutil.copy(FIXTURES / "registry-format-7.sqlite", tmp_path / NAME)
    assert format_of(tmp_path) == 7
    assert read_role("eng", Role.FromString((await read(tmp_path))["role/eng"])).user_jobs == 3


async def test_account_in_a_format_8_registry_still_parses(tmp_path):
    shutil.copy(FIXTURES / "registry-format-8.sqlite", tmp_path / NAME)
    assert format_of(tmp_path) == 8
    (account,) = security_pb2.Revision.FromString(
        (await read(tmp_path))["security-policy"]
    ).accounts
    assert (account.name, account.groups, account.host) == ("ann", ["lab"], "h1")


async def test_restored_registry_becomes_private_to_its_owner(tmp_path):
    shutil.copy(FIXTURES / "registry-format-5.sqlite", tmp_path / NAME)
    (tmp_path / NAME).chmod(0o644)
    storage = SqliteStorage(tmp_path)
    await storage.claim()
    modes = {each.stat().st_mode & 0o777 for each in tmp_path.glob(f"{NAME}*")}
    await storage.close()
    assert modes == {0o600}
