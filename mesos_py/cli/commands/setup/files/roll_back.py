"""Return the data of this host's master or agent to the backup of its latest migration.

    roll_back.py master|agent show      print what that would lose, as JSON
    roll_back.py master|agent apply     do it, while the daemon is stopped

`mesos-py setup hosts` runs the newer release's copy of this script as root. The script is outside
the packages because it needs the master, the agent and the job scheduler, which must not import
each other.
"""

from __future__ import annotations

import json
import os
import pwd
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from agent.checkpoint import migrate as checkpoints
from agent.checkpoint.store import NAME as CHECKPOINT
from frameworks.jobs.core.state import migrate as job_records
from frameworks.jobs.core.state import store
from frameworks.jobs.core.state.rewind import HELD
from master.backup import file, offline
from master.core.state import registry as keys
from master.registry import migrate as registries
from master.registry.base import FORMAT
from master.registry.restoring import with_restoration
from master.registry.snapshot import Snapshot
from mesos_py.cli.commands.setup.daemon import Daemon
from mesos_py.cli.commands.setup.host import Host
from mesos_py.cli.commands.setup.master import ACCOUNT
from mesos_py.config.textfiles import expand_file_uri
from mesos_py.election.zookeeper.url import parse_url
from mesos_py.errors import MesosPyError, shortened
from mesos_py.v1.registry_pb2 import Agent, Cluster

_TIMEOUT_S = 30.0
_SUBMISSION = f"{store.SUBMISSIONS}record/"
_SETTINGS = {
    "role policies": (keys.ROLE, keys.WEIGHT),
    "the resource plan": (keys.PLAN,),
    "advance reservations": (keys.CALENDAR,),
    "the maintenance schedule": (keys.MAINTENANCE,),
}


def registry_losses(backup: Snapshot, current: Snapshot) -> Iterator[str]:
    """Describe what users have changed in the registry since the backup."""
    # Convert both sides, so that the migration itself does not count as a change.
    old, new = (
        {**each.records, **job_records.changes(each.records)}
        for each in (registries.converted(backup), current)
    )
    changed = [key for key in sorted({*old, *new}) if old.get(key) != new.get(key)]

    def under(prefix: str) -> set[str]:
        return {key.removeprefix(prefix).split("/")[0] for key in changed if key.startswith(prefix)}

    created: list[str] = []
    undone: list[str] = []
    submitted = set()
    for number in sorted(under(_SUBMISSION), key=int):
        record = json.loads(new.get(key := _SUBMISSION + number) or old[key])
        submitted.add(record["job_id"])
        label = f"submission {int(number)} ({record['name']}) of {record['user']}"
        (undone if key in old else created).append(label)
    for job_id in sorted(under(store.JOB) - submitted):
        record = json.loads(new.get(key := store.JOB + job_id) or old[key])
        (undone if key in old else created).append(record["name"])
    lists = {
        "work that was created since": created,
        "the later results and changes of earlier work": undone,
        "later drains and deactivations of agents": [
            each for each in sorted(under(keys.AGENT)) if _orders(old, each) != _orders(new, each)
        ],
    }
    for what, items in lists.items():
        if items:
            yield f"{what} ({len(items)}): {shortened(', '.join(items))}"
    for what, prefixes in _SETTINGS.items():
        if any(key.startswith(prefixes) for key in changed):
            yield f"later changes to {what}"


def _orders(records: Mapping[str, bytes], agent_id: str) -> object:
    """Return what operators have decided about an agent. The agent reports the rest by itself."""
    record = Agent.FromString(records.get(keys.AGENT + agent_id, b""))
    return record.deactivated, record.drain_info, record.gone_time


def may_resume_runs(backup: Snapshot, losses: list[str]) -> bool:
    """Return whether continuing the backup's unfinished runs cannot repeat any work.

    That is so if nothing has changed since the backup, unless an earlier restore has already put
    runs in doubt: it holds them, or the master has not finished acting on it.
    """
    cluster = Cluster.FromString(backup.records.get(keys.CLUSTER, b""))
    is_rewinding = cluster.awaits_agents or cluster.restoration_id != backup.restoration_id
    return not (losses or is_rewinding or backup.names(HELD))


def _master(daemon: Daemon, *, apply: bool) -> dict[str, object]:
    zk = daemon.settings.get("zk")
    url = parse_url(expand_file_uri("zk", zk), "zk") if zk else None
    place = offline.Place(daemon.work_dir, url, _TIMEOUT_S)
    # SQLite creates files beside the registry, which the master must be able to open.
    account = pwd.getpwnam(ACCOUNT)
    os.setgid(account.pw_gid)
    os.setuid(account.pw_uid)
    current, path = offline.read(place), daemon.work_dir / registries.BACKUP
    if current.format < FORMAT or not path.exists():
        return {"is_migrated": current.format == FORMAT}
    with path.open("rb") as opened:
        source = file.read(opened, str(path))
        losses = list(registry_losses(source.snapshot, current))
        if apply:
            taken_ns = source.header.time.nanoseconds
            resume = may_resume_runs(source.snapshot, losses)
            snapshot = with_restoration(source.snapshot, taken_ns, resume_runs=resume)
            offline.restore(place, source, snapshot, force=True)
    return _report(path, losses)


def _agent(daemon: Daemon, *, apply: bool) -> dict[str, object]:
    path = daemon.work_dir / checkpoints.BACKUP
    checkpoint = daemon.work_dir / CHECKPOINT
    is_migrated = checkpoint.exists() and not checkpoints.is_old(checkpoint)
    if not is_migrated or not path.exists():
        return {"is_migrated": is_migrated}
    report = _report(path, checkpoints.losses(daemon.work_dir))
    if apply:
        checkpoints.roll_back(daemon.work_dir)
    return report


def _report(backup: Path, losses: list[str]) -> dict[str, object]:
    return {"is_migrated": True, "backup_s": backup.stat().st_mtime, "losses": losses}


if __name__ == "__main__":
    kind, action = sys.argv[1:]
    handle, owner = (_master, ACCOUNT) if kind == "master" else (_agent, "root")
    try:
        sys.stdout.write(json.dumps(handle(Daemon(Host(), kind, owner), apply=action == "apply")))
    except (MesosPyError, OSError) as error:
        sys.exit(str(error))
