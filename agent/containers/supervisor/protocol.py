"""The files in WORK_DIR/supervisors/CONTAINER_ID, through which agent and supervisor talk.

    plan      The `Plan` as JSON. It holds secrets, so the supervisor deletes it after reading.
    probed    The main command's start request, if a restarted agent needs it for command checks.
    report    The latest `Report` as JSON, which a restarted agent reads again.
    control   A FIFO for the agent's commands: the lines "stop NUMBER" and "notify NUMBER".
    changed   A FIFO to which the supervisor writes a byte after each new report.

A supervisor outlives upgrades of the agent, so a change to `report` or `control` needs a new
FORMAT. The supervisor imports this module, so its imports must stay small.
"""

from __future__ import annotations

from typing import Final, TypedDict

from agent.os_level.spawn import StartRequest

FORMAT: Final = 1
PLAN: Final = "plan"
PROBED: Final = "probed"
REPORT: Final = "report"
CONTROL: Final = "control"
CHANGED: Final = "changed"
STOP: Final = "stop"
NOTIFY: Final = "notify"
# The environment variable with the name of the set-up step or sidecar, or "main". The supervisor
# uses it to tell which program a daemonized process belongs to.
NAME_VARIABLE: Final = "MESOS_PY_PROCESS"


class Program(TypedDict):
    """A set-up step, a sidecar or the main command."""

    name: str
    request: StartRequest
    stop_signal: int
    kill_mode: str
    # The grace period to expect if the agent stops the program.
    grace_s: float
    # The program's time limit, or 0 for no limit.
    timeout_s: float
    # The file that runc creates once the container has started, or "" for a host process.
    pid_file: str
    # The step before which a sidecar starts, or "" if the sidecar starts after the last step.
    before: str


class Plan(TypedDict):
    setup: list[Program]
    sidecars: list[Program]
    main: Program
    # The grace period before SIGKILL when the supervisor itself decides to stop a program, such as
    # a sidecar after the main command has exited.
    grace_s: float
    # The directories of the task's cgroups.
    cgroups: list[str]


class Report(TypedDict, total=False):
    """A task's progress and outcome, as its supervisor reports them to the agent."""

    format: int
    # The name and pid of the program that is running: a set-up step or the main command.
    name: str
    pid: int
    wait_reason: str
    has_main_started: bool
    sidecar_exits: str
    # The `Target` of the main command and of each sidecar, so that the agent can signal them when a
    # template changes.
    targets: list[tuple[str, int, int, bool]]
    # The task's exit status, in the format of waitpid. It is reported before the sidecars have
    # stopped.
    status: int
    # Why the task ended without running the main command.
    failure: str
    # Whether the main command succeeded before any stop was requested.
    is_complete: bool
    # Whether the agent exited before the supervisor had opened the images' mount namespaces.
    was_interrupted: bool
