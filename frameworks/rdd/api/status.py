"""Job and stage progress through PySpark's StatusTracker API."""

from __future__ import annotations

from typing import NamedTuple

from frameworks.rdd.core.runner import Runner
from frameworks.rdd.core.views import JobView, StageView


class SparkJobInfo(NamedTuple):
    """A job's id, stages and status: RUNNING, SUCCEEDED or FAILED."""

    jobId: int
    stageIds: list[int]
    status: str


class SparkStageInfo(NamedTuple):
    """The task counts of a stage's latest attempt."""

    stageId: int
    currentAttemptId: int
    name: str
    numTasks: int
    numActiveTasks: int
    numCompletedTasks: int
    numFailedTasks: int


class StatusTracker:
    """Reports the progress of running and recently finished jobs and stages."""

    def __init__(self, runner: Runner) -> None:
        self._runner = runner

    def getJobIdsForGroup(self, jobGroup: str | None = None) -> list[int]:
        """Return the ids of the jobs in `jobGroup`, or of ungrouped jobs if it is None."""
        return [each.number for each in self._jobs() if each.group == (jobGroup or "")]

    def getActiveStageIds(self) -> list[int]:
        """Return the sorted ids of the active stages."""
        return sorted({each.id for each in self._stages() if each.status == "ACTIVE"})

    def getActiveJobsIds(self) -> list[int]:
        """Return the sorted ids of the running jobs."""
        return sorted(each.number for each in self._jobs() if each.status == "RUNNING")

    def getJobInfo(self, jobId: int) -> SparkJobInfo | None:
        """Return a job's stages and status, or None if the job is unknown."""
        for each in self._jobs():
            if each.number == jobId:
                return SparkJobInfo(jobId, list(each.stages), each.status)
        return None

    def getStageInfo(self, stageId: int) -> SparkStageInfo | None:
        """Return the latest attempt of a stage, or None if the stage is unknown."""
        found = [each for each in self._stages() if each.id == stageId]
        if not found:
            return None
        last = max(found, key=_attempt)
        return SparkStageInfo(
            stageId, last.attempt, last.name, last.total, last.running, last.done, last.failed
        )

    def _jobs(self) -> tuple[JobView, ...]:
        return self._runner.view().jobs

    def _stages(self) -> tuple[StageView, ...]:
        return self._runner.view().stages


def _attempt(stage: StageView) -> int:
    return stage.attempt
