"""In-process RDD tasks that write and read shuffle files."""

from __future__ import annotations

import mmap
from pathlib import Path

from frameworks.rdd.executor import shared_counters
from frameworks.rdd.executor.environment import TaskEnvironment
from frameworks.rdd.executor.settings import Settings
from frameworks.rdd.executor.shuffle import writer
from frameworks.rdd.executor.state import WorkerState
from frameworks.rdd.protocol.messages import MapOutput, RunTask

MEMORY = "spark.python.worker.memory"


class ExecutorDirectory:
    """An executor's directory and the tasks that use it."""

    def __init__(self, path: Path) -> None:
        self.path = path
        settings = Settings("executor-1", "", str(path), 1, 0, "here", "127.0.0.1")
        self._shared = mmap.mmap(-1, shared_counters.SIZE)
        self.counters = shared_counters.TaskCounters(self._shared)
        self.state = WorkerState(settings, self._never, self._never, self.counters)
        self.tasks = 0

    def _never(self, *_):
        raise AssertionError

    def task(self, split: int, limit: str, outputs=()) -> TaskEnvironment:
        self.tasks += 1
        task = RunTask(self.tasks, "stage", 1, split, 0, b"", {MEMORY: limit})
        return TaskEnvironment(task, {}, {1: tuple(outputs)}, self.state)

    def write(self, needs, parts, limit="512m") -> list[MapOutput]:
        return [
            writer.write(self.task(split, limit), needs, iter(part))
            for split, part in enumerate(parts)
        ]

    def read(self, needs, outputs, limit="512m") -> list[list]:
        count = needs.partitioner.partitions
        return [
            list(self.task(split, limit, outputs).read_shuffle(needs, split))
            for split in range(count)
        ]

    def files(self) -> set[str]:
        return {str(each.relative_to(self.path)) for each in self.path.rglob("*") if each.is_file()}
