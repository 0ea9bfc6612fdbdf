"""Advice for problems of Dask workers that the user can fix."""

from __future__ import annotations

from frameworks.dask.sizing import Sizing
from mesos_py.telemetry import logs

log = logs.get("dask")


class Advice:
    """Logs workers' problems, and remembers the latest to explain a `KilledWorker` exception."""

    def __init__(self, sizing: Sizing) -> None:
        self._sizing = sizing
        self._memory_kill = ""
        self._unreadable_task = ""
        self._shadowed: set[str] = set()

    def out_of_memory(self, name: str, reason: str) -> None:
        """Report a worker that was killed or restarted for its memory use."""
        field, mem_mb = self._sizing.mem_field, self._sizing.task.mem_mb
        advice = f"raise MesosCluster({field}=...), now {mem_mb} MB, or use smaller partitions"
        self._memory_kill = f"Worker {name} ran out of memory ({reason}): {advice}"
        log.warning("worker ran out of memory", worker=name, reason=reason, advice=advice)

    def cannot_unpickle(self, name: str, cause: str) -> None:
        """Report a worker that could not load a Dask task."""
        advice = (
            "pass your own modules in MesosCluster(upload=[...]), "
            "and install the client's packages on the agents"
        )
        self._unreadable_task = f"Worker {name} could not unpickle a task ({cause}): {advice}"
        log.warning("worker could not unpickle a task", worker=name, cause=cause, advice=advice)

    def shadowed(self, module: str) -> None:
        """Warn once that an installed module shadows the user's module of the same name."""
        if module not in self._shadowed:
            self._shadowed.add(module)
            advice = "workers have already imported an installed module of that name; rename yours"
            log.warning("your module is shadowed", name=module, advice=advice)

    def add_notes(self, error: BaseException) -> None:
        """Attach notes to `error` about the problems that may have killed a worker."""
        for note in filter(None, (self._memory_kill, self._unreadable_task)):
            error.add_note(note)
