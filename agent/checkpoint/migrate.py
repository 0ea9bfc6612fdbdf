"""The migration of the checkpoint to format 4, and the way back.

Formats 1 to 3 have the same table as format 4. The number rose with the first reservation or
volume, and a record could lack the fields that were added after it was written. The migration fills
those fields in, so that recovery needs no defaults.

`migrate` first copies the database to `BACKUP`, and then converts and stamps it in one transaction.
If it is killed, the checkpoint still has its old format, and the next start begins again.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Final, TypeVar

from google.protobuf.message import DecodeError, Message

from agent.checkpoint import store
from agent.checkpoint.clones import origin_of
from agent.checkpoint.copies import copy_database, opened, replacing
from agent.containers.recovery import pidfd_watcher
from agent.core.recovery import Record
from agent.core.state.journal import AGENT_KEY, RESERVED_KEY, Change, Kind, RecordKey
from agent.core.state.records import Framework, role_of
from agent.core.state.volume_mounts import VolumeKey, keys_of
from agent.volumes.store import VolumeStore
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.base.clock import Now, SystemClock
from mesos_py.errors import InvalidValue
from mesos_py.formats import backup_name
from mesos_py.model.task_states import is_terminal
from mesos_py.resources import Resources
from mesos_py.telemetry import logs
from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.checkpoint")

M = TypeVar("M", bound=Message)

BACKUP: Final = backup_name(store.NAME, store.FORMAT)
# The name under which `roll_back` keeps the database that it replaces.
ROLLED_BACK: Final = f"{store.NAME}.rolled-back-format-{store.FORMAT}"
# The grace period of a stopping container whose record has no deadline.
_GRACE_S: Final = 5.0
_MAX_NAMED: Final = 5


class _Contents:
    """The parsed records of a checkpoint. Damaged ones are left out, for recovery to report."""

    def __init__(self, records: list[Record]) -> None:
        self.records = records
        self.agent = self.parse(Kind.AGENT, checkpoint_pb2.Agent).get(AGENT_KEY)
        self.containers = self.parse(Kind.CONTAINER, checkpoint_pb2.Container)
        self.tasks = self.parse(Kind.TASK, checkpoint_pb2.Task)

    def parse(self, kind: Kind, message: type[M]) -> dict[RecordKey, M]:
        found: dict[RecordKey, M] = {}
        for record in self.records:
            if record.kind is kind and record.data is not None:
                with contextlib.suppress(DecodeError):
                    found[record.key] = message.FromString(record.data)
        return found

    def is_stopping(self, task: checkpoint_pb2.Task) -> bool:
        container = self.containers.get((task.container_id,))
        return task.HasField("kill") or (container is not None and container.ending)

    @property
    def agent_id(self) -> str:
        return self.agent.info.id.value if self.agent is not None else ""

    @property
    def reserved(self) -> Resources:
        saved = self.parse(Kind.RESERVED, checkpoint_pb2.Reserved).get(RESERVED_KEY)
        return Resources.from_proto("reserved", saved.resources if saved is not None else [])


def is_old(path: Path) -> bool:
    """Return whether `path` is a checkpoint of format 1 to 3. Raises InvalidValue."""
    if not path.exists():
        return False
    with store.explaining_errors(path), opened(path) as db:
        return store.format_of(db, path) not in (None, store.FORMAT)


def _read(path: Path) -> _Contents:
    with store.explaining_errors(path), opened(path) as db:
        return _Contents(store.read_records(db) if store.format_of(db, path) else [])


# --- Migration -----------------------------------------------------------------------------------


def may_have_frozen_tasks(work_dir: Path) -> bool:
    """Return whether a task that 0.4.0 has paused is still alive. Raises InvalidValue.

    0.4.0 froze the tasks that lent their CPUs. 0.5.0 thawed them, but this release does not.
    """
    if not is_old(path := work_dir / store.NAME):
        return False
    saved = _read(path)
    if saved.agent is None or saved.agent.boot_id != store.boot_id():
        return False
    # An agent rewrites its record when it registers, and 0.5.0 was the first with this feature.
    if "venv" in saved.agent.info.task_features:
        return False
    paused = {task.container_id for task in saved.tasks.values() if task.HasField("pause")}
    return any(
        pidfd_watcher.find(each.container_id, each.pid, each.start_ticks)
        for each in saved.containers.values()
        if each.container_id in paused
    )


def migrate(work_dir: Path) -> None:
    """Back up and convert a checkpoint of an old format. The caller must have locked `work_dir`.

    Raises InvalidValue if the checkpoint is unusable, and its subclass DiskFull if there is no
    space. The checkpoint is then unchanged.
    """
    if not is_old(path := work_dir / store.NAME):
        return
    # Read first, so that a corrupt database does not replace an intact backup.
    changes = list(_converted(_read(path), work_dir, SystemClock().now()))
    with store.explaining_errors(path), opened(path) as db:
        with store.explaining_errors(work_dir / BACKUP):
            copy_database(db, work_dir / BACKUP, like=path)
        db.execute("PRAGMA synchronous = FULL")
        db.execute("BEGIN")
        store.apply(db, changes)
        db.execute(f"PRAGMA user_version = {store.FORMAT}")
        db.execute("COMMIT")
    log.info("checkpoint migrated", format=store.FORMAT, backup=work_dir / BACKUP)


def _converted(saved: _Contents, work_dir: Path, now: Now) -> Iterator[Change]:
    """Yield the agent, container and task records with the fields that they may lack."""
    if saved.agent is not None and not saved.agent.origin:
        saved.agent.work_dir, saved.agent.origin = str(work_dir), origin_of(work_dir)
        yield Change(Kind.AGENT, AGENT_KEY, saved.agent.SerializeToString())
    frameworks = saved.parse(Kind.FRAMEWORK, pb.FrameworkInfo)
    removed = saved.parse(Kind.CONTAINER, checkpoint_pb2.ContainerBeforeFormat4)

    for key, container in saved.containers.items():
        _add_owner(container, frameworks.get((container.framework_id.value,)))
        if container.ending and not container.HasField("deadline_monotonic"):
            wall_s = removed[key].deadline or now.wall_s + _GRACE_S
            container.deadline_monotonic = _monotonic_s(wall_s, now)
        yield Change(Kind.CONTAINER, key, container.SerializeToString())

    for key, task in saved.tasks.items():
        framework = frameworks.get((task.framework_id.value,))
        _add_owner(task, framework)
        task.role = task.role or role_of(task.info, Framework(framework or pb.FrameworkInfo()))
        if not task.HasField("launched_monotonic"):
            task.launched_monotonic = _monotonic_s(task.launched, now)
        if (old := removed.get((task.container_id,))) is not None:
            task.unhealthy = task.unhealthy or old.unhealthy
        yield Change(Kind.TASK, key, task.SerializeToString())


def _add_owner(
    record: checkpoint_pb2.Container | checkpoint_pb2.Task, framework: pb.FrameworkInfo | None
) -> None:
    # Up to 0.2.0, the user and principal were only in the framework's record.
    if framework is not None and not record.HasField("owner"):
        record.owner.user, record.owner.principal = framework.user, framework.principal


def _monotonic_s(wall_s: float, now: Now) -> float:
    return now.monotonic_s + (wall_s - now.wall_s)


# --- Rollback ------------------------------------------------------------------------------------


def losses(work_dir: Path) -> list[str]:
    """Describe what `roll_back` would lose, in sentences, without changing anything.

    Raises InvalidValue if the backup is unusable.
    """
    if not _can_roll_back(work_dir):
        return []
    then, now = _read(work_dir / BACKUP), _read_newer(work_dir)
    if now is None:
        return ["The checkpoint cannot be read, so every change since the upgrade is lost."]
    found = [*_task_losses(then, now), *_resource_losses(then, now)]
    if now.agent_id not in ("", then.agent_id):
        found.append(f"The agent loses its ID {now.agent_id}, and registers as a new agent.")
    return found


def roll_back(work_dir: Path) -> bool:
    """Put the backup in the checkpoint's place, so that 0.5.0 can start again.

    The newer database is kept as `ROLLED_BACK`. No sandbox or volume is deleted. If this function
    is killed, the checkpoint is either the newer one or the restored one, and it can be repeated.

    Returns:
        False if there is no backup, no checkpoint, or a checkpoint that has its old format.

    Raises:
        Conflict: An agent is running in the work directory.
        MesosPyError: The backup is unusable, or the disk is full.
    """
    if not (work_dir / BACKUP).exists():
        return False
    lock = DirectoryLock(work_dir)
    try:
        if not _can_roll_back(work_dir):
            return False
        _restore_backup(work_dir)
        return True
    finally:
        lock.release()


def _can_roll_back(work_dir: Path) -> bool:
    if not ((work_dir / BACKUP).exists() and (work_dir / store.NAME).exists()):
        return False
    try:
        return not is_old(work_dir / store.NAME)
    except store.DiskFull:
        raise
    except InvalidValue:
        return True


def _read_newer(work_dir: Path) -> _Contents | None:
    """Read the migrated checkpoint, or return None if it is unusable."""
    try:
        return _read(work_dir / store.NAME)
    except store.DiskFull:
        raise
    except InvalidValue:
        return None


def _restore_backup(work_dir: Path) -> None:
    path, backup, kept = work_dir / store.NAME, work_dir / BACKUP, work_dir / ROLLED_BACK
    then, now = _read(backup), _read_newer(work_dir)
    with store.explaining_errors(path):
        if now is not None:
            # Replacing the file deletes its WAL first, which must lose nothing if we are killed.
            with opened(path) as db:
                db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            _recreate_volumes(work_dir, keys_of(then.reserved) - keys_of(now.reserved))
        with replacing(kept, like=path) as temporary:
            shutil.copyfile(path, temporary)
        # Only an unreadable database can still have a WAL.
        with contextlib.suppress(FileNotFoundError):
            Path(f"{path}-wal").replace(f"{kept}-wal")
        with replacing(path, like=path) as temporary:
            shutil.copyfile(backup, temporary)
            with opened(temporary) as db:
                db.execute("BEGIN")
                store.apply(db, _finished_since(then, now) if now is not None else [])
                db.execute("COMMIT")
                db.execute("PRAGMA wal_checkpoint(TRUNCATE)")


def _finished_since(then: _Contents, now: _Contents) -> Iterator[Change]:
    """Yield the deletion of the backup's records of work that has been finished and reported.

    Otherwise, the agent would look for the processes of a task that has succeeded, and report the
    task again as failed. It would also try to register with an ID that it has given up.
    """
    current = {(each.kind, each.key) for each in now.records}
    # A task that awaits an acknowledgement needs the record of its container.
    current |= {(Kind.CONTAINER, (task.container_id,)) for task in now.tasks.values()}
    if then.agent_id != now.agent_id:
        current.discard((Kind.AGENT, AGENT_KEY))
    # A later task with the same ID has updates under the same keys.
    updates = now.parse(Kind.UPDATE, checkpoint_pb2.Update)
    for key, update in then.parse(Kind.UPDATE, checkpoint_pb2.Update).items():
        if key in updates and updates[key].status.uuid != update.status.uuid:
            current.discard((Kind.UPDATE, key))
    for kind, key, _ in then.records:
        if kind not in (Kind.RESERVED, Kind.VOLUMES) and (kind, key) not in current:
            yield Change(kind, key, None)


def _recreate_volumes(work_dir: Path, destroyed: Iterable[VolumeKey]) -> None:
    """Create empty directories, because an agent refuses to start if a volume is missing."""
    volumes, owner = VolumeStore(str(work_dir)), (work_dir / store.NAME).stat()
    for key in destroyed:
        if not Path(volumes.path_of(key)).exists():
            volumes.create([key])
            volumes.chown(key, owner.st_uid, owner.st_gid)


def _task_losses(then: _Contents, now: _Contents) -> Iterator[str]:
    started: list[str] = []
    ended: list[str] = []
    changed: list[str] = []
    for key, task in now.tasks.items():
        old, name = then.tasks.get(key), task.info.task_id.value
        if is_terminal(task.state):
            if old is None or not is_terminal(old.state):
                ended.append(name)
        elif old is None:
            started.append(name)
        elif old.info != task.info or then.is_stopping(old) != now.is_stopping(task):
            changed.append(name)
    if started:
        yield (
            f"These tasks started after the upgrade and will be killed: {_listed(started)}. "
            "Their sandboxes stay."
        )
    if ended:
        yield (
            f"These tasks ended after the upgrade, but their schedulers have not confirmed it, so "
            f"their exit statuses may be lost: {_listed(ended)}."
        )
    if changed:
        yield (
            f"These tasks lose the extensions and kill requests since the upgrade: "
            f"{_listed(changed)}."
        )


def _resource_losses(then: _Contents, now: _Contents) -> Iterator[str]:
    old, new = then.reserved, now.reserved
    if created := keys_of(new) - keys_of(old):
        yield (
            f"These volumes were created after the upgrade and will be forgotten: "
            f"{_listed(created)}. Their data stays in the agent's directory `volumes/roles`."
        )
    if destroyed := keys_of(old) - keys_of(new):
        yield (
            f"These volumes were destroyed after the upgrade and will return without their data: "
            f"{_listed(destroyed)}."
        )
    if old != new:
        yield "The reservations and volumes return to those from before the upgrade."


def _listed(items: Collection[object]) -> str:
    names = sorted(map(str, items))
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return ", ".join(names[:_MAX_NAMED]) + more
