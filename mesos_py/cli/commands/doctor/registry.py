"""Check a master's registry and its automatic backups. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from mesos_py.base.human_units import format_duration
from mesos_py.cli.commands.doctor.facts import Master, Unknown
from mesos_py.cli.commands.doctor.verdicts import OK, PROBLEM, WARNING, Verdict, skipped

MAX_BACKUP_AGE_S: Final = 2 * 86400

_SUSPECT: Final = Verdict(
    PROBLEM,
    "the registry is empty, out of date or from another cluster",
    "On a master, run `sudo mesos-py registry restore FILE`, or `sudo mesos-py registry accept` to "
    "continue with this registry; see docs/operations/lost-registry.md.",
)
_UNUSED: Final = Verdict(
    WARNING,
    "adding or removing --zk has left its previous registry unused",
    "The master's log names that registry, and says how to restore or discard it.",
)


def of_master(master: Master, now_s: float) -> Iterator[tuple[str, Verdict]]:
    """Yield the name and verdict of each check that applies to the master."""
    metrics = master.probe.metrics
    if isinstance(metrics, Unknown):
        if master.leading:
            yield "registry", skipped(metrics)
        return
    if metrics.get("registry_suspect"):
        yield "registry", _SUSPECT
    elif master.leading and "registry_suspect" in metrics:
        yield "registry", Verdict(OK, "shows no sign of lost state")
    if metrics.get("registry_unused"):
        yield "registry", _UNUSED
    if metrics.get("backup_failing"):
        fix = "Check the space and permissions of --backup-dir. The master's log has the cause."
        yield "backup", Verdict(PROBLEM, "the last automatic backup failed or lacks an upload", fix)
    elif master.leading and "backup_failing" in metrics:
        yield "backup", _backup_age(metrics, now_s)


def _backup_age(metrics: Mapping[str, float], now_s: float) -> Verdict:
    fix = (
        "Check --backup-interval and the master's log, or run `sudo mesos-py registry backup FILE`."
    )
    written_s = metrics.get("backup_last_success_timestamp_seconds")
    if not written_s:
        return Verdict(WARNING, "has not written a backup yet", fix)
    age_s = max(0, metrics.get("time_seconds", now_s) - written_s)
    message = f"the last backup is {format_duration(age_s)} old"
    return Verdict(WARNING, message, fix) if age_s > MAX_BACKUP_AGE_S else Verdict(OK, message)
