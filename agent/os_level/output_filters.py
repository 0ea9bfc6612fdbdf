"""Apply the rule for output filters to a task, and report a killed filter in the task's logs.

The warden imports this module, so its imports must stay small.
"""

from __future__ import annotations

import os
from functools import partial

from agent.os_level import log_pipes
from agent.os_level.processes import ChooseVictims, marked_container
from mesos_py.base.output_filters import OutputFilters, describe_kill


def spare_filters(work_dir: str, container_id: str) -> ChooseVictims:
    """Return the function that picks the leftovers to kill. Call this when the command exits."""
    if not os.access(f"{work_dir}/{log_pipes.paths_of(container_id)[0]}", os.F_OK):
        return list

    def is_foreign(pid: int) -> bool:
        # A process from `exec` or SSH, such as an editor's server, is not part of the command.
        return marked_container(pid).startswith(f"{container_id}..")

    report = partial(_report, work_dir, container_id)
    return OutputFilters(report, is_foreign=is_foreign).choose_victims


def report_killed_filter(work_dir: str, container_id: str, pid: int) -> None:
    """Report a filter that is about to be killed because its task's grace period is over."""
    _report(work_dir, container_id, describe_kill(pid, "at the end of the grace period"))


def _report(work_dir: str, container_id: str, text: str) -> None:
    log_pipes.mark_cut_off(work_dir, container_id)
    log_pipes.add_notice(work_dir, container_id, f"mesos-py: {text}\n")
