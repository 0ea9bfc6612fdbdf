"""Translate a supervisor's report for the rest of the agent."""

from __future__ import annotations

from agent.containers.images.runtime import ImageRuntime
from agent.containers.supervisor.protocol import Report
from agent.core.state.records import Exit, Progress
from agent.os_level.signalling.targets import Target
from mesos_py.model.sidecars import MAIN


def progress_in(report: Report) -> Progress:
    """Extract the state of a task's set-up, main command and sidecars from a supervisor report."""
    return Progress(
        report.get("wait_reason", ""),
        report.get("has_main_started", False),
        "status" in report,
        report.get("sidecar_exits", ""),
        len(targets_in(report).keys() - {MAIN}),
    )


def targets_in(report: Report) -> dict[str, Target]:
    """Return a `Target` for signaling the main command and each running sidecar, by name."""
    return {each[0]: Target(*each) for each in report.get("targets", ())}


def exit_in(report: Report, container_id: str, images: ImageRuntime | None) -> Exit | None:
    """Return the task's outcome, or None if the supervisor died before reporting one."""
    if "status" not in report:
        return None
    if (failure := report.get("failure", "")) and images and "name" in report:
        error = images.bundle_of(container_id, report["name"]).error()
        failure += f": {error}" if error else ""
    return Exit(report["status"], "", failure, report.get("is_complete", False))
