"""The body of `mesos-py flow run`: the runner of `mesos-py run`, with placement by flow."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import click
import numpy as np

from frameworks.flow.cli.loading import load_policy
from frameworks.flow.cli.submitting import input_of, with_flag
from frameworks.flow.core.demand import open_nodes
from frameworks.flow.core.jobs import JobSpec, check_input_total, parse_bandwidth, parse_input
from frameworks.flow.core.machines import BANDWIDTH_COLUMN
from frameworks.flow.core.network import Solve
from frameworks.flow.core.planner import Planner
from frameworks.flow.core.slots import fitting
from frameworks.flow.core.tasks import STARTING, UNUSED, WAITING
from frameworks.flow.core.views import warnings_for
from frameworks.flow.solvers.race import Solver, SolverFailed
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.cli.commands.tasks.run import execute, settings_of
from mesos_py.cli.running import project_options
from mesos_py.cli.running.job import Job
from mesos_py.cli.running.resource_options import size_defaults
from mesos_py.cli.running.shared import MAX_BATCH, SharedOptions, SharedPlacement, offer_of
from mesos_py.cli.running.spec_options import charged, spec_of
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.scalars import MILLI
from mesos_py.scheduler.avoidance import NO_AGENTS
from mesos_py.scheduler.needs import Need
from mesos_py.security.defaults import default_master

PROGRAM = "mesos-py flow run"
# The networks of one job take milliseconds, and the solver blocks the event loop.
SOLVER_TIMEOUT_S = 10.0


def run_job(master: str | None, options: dict[str, Any]) -> int:
    """Run the job that the options describe, and return its exit code."""
    options = options | project_options.resolved(options) | size_defaults(master, options)
    job = Job(charged(spec_of(options), quiet=options["quiet"]))
    settings = settings_of(master or default_master(), job, options)
    # Opt out of the spare CPUs on GPU agents. Those CPUs should be a last resort, which the flow
    # policies cannot express.
    settings.framework.ClearField("uses_gpu_surplus")
    planner = Planner(load_policy(options["policy"]), options["role"], options["rack_attribute"])
    ports = Resources({"ports": job.spec.ports * MILLI} if job.spec.ports else {})
    try:
        spec = JobSpec(
            name=job.spec.name,
            command=tuple(options["command"]),
            needs=job.spec.each + ports,
            instances=job.spec.instances,
            inputs=tuple(parse_input("inputs", input_of(text)) for text in options["inputs"]),
            bandwidth_mbps=parse_bandwidth("bandwidth", options["bandwidth"] or 0),
        )
        check_input_total("inputs", sum(each.size_mb for each in spec.inputs))
        planner.policy.check(spec)
    except InvalidValue as error:
        raise error if error.field.startswith("--") else with_flag(error) from None

    def warn(text: str) -> None:
        if not settings.quiet:
            click.echo(f"{PROGRAM}: warning: {text}", err=True)

    with contextlib.closing(Solver(SOLVER_TIMEOUT_S)) as solver:
        placement = FlowPlacement(job, spec, planner, solver, warn)
        shared = replace(settings, shared=SharedOptions(), placement=lambda *_: placement)
        return execute(master, job, replace(shared, program=PROGRAM))


class FlowPlacement(SharedPlacement):
    """Places the queued instances of a job, one round per transaction."""

    poll_s = 1.0

    def __init__(
        self, job: Job, spec: JobSpec, planner: Planner, solve: Solve, warn: Callable[[str], None]
    ) -> None:
        super().__init__(job, SharedOptions())
        self._spec, self._planner, self._solve, self._warn = spec, planner, solve, warn
        self._rows: dict[str, int] = {}
        self._checked = False

    def decide(self, view: CellView) -> Transaction | None:
        """Run a round for the queued instances. Raises InvalidValue if the policy fails."""
        job, planner, table, now_s = self._job, self._planner, self._planner.tasks, time.monotonic()
        if self._open or not job.queued:
            return None
        view, limit = self._without_maintenance(view), min(MAX_BATCH, view.max_claims)
        self._update_table(limit, now_s)
        for _, error in planner.update(view, now_s):
            raise InvalidValue("--policy", type(planner.policy).__name__, error)
        while self._backoff.refusals.allowed:
            planner.avoid(self._backoff.refusals.allowed.popitem()[0], now_s)
        self._check()
        try:
            planner.plan(now_s, self._solve)
        except SolverFailed as error:
            self._warn(f"the solver failed ({error.message}); trying again")
            return None
        rows = planner.launchable(now_s)[:limit]
        self.wait_reason = "" if len(rows) else self._bandwidth_shortage(now_s)
        if not len(rows):
            return None
        planner.launch(rows, now_s)
        # The next round follows the commit's result, and so sees these tasks in the cell state.
        table.state[rows] = STARTING
        transaction = Transaction(view, job=job.spec.ids)
        by_agent: dict[tuple[str, frozenset[str]], list[int]] = {}
        for row in rows.tolist():
            key = table.agent_ids[row], table.avoided.get(row, NO_AGENTS)
            by_agent.setdefault(key, []).append(row)
        for (agent_id, avoided), own in by_agent.items():
            agent = view.agents[agent_id]
            offer = offer_of(agent, transaction.free(agent))
            for row, task in zip(own, job.launch_group(offer, avoided, len(own)), strict=True):
                self._rows[task.task_id.value] = row
                self._open.append(task.task_id.value)
                transaction.launch(task)
        return transaction

    def needs(self) -> list[Need]:
        """Return the job's demand, excluding agents that lack bandwidth or the policy forbids."""
        planner, machines = self._planner, self._planner.machines
        if not len(rows := np.flatnonzero(planner.tasks.state != UNUSED)):
            return []
        closed = machines.usable & ~open_nodes(planner, int(rows[0]), time.monotonic())
        avoid = {machines.agents[node].id for node in np.flatnonzero(closed).tolist()}
        # `avoid` was computed for the first task, so it includes agents that this task avoids after
        # failures. Remove those, because `Job.needs` handles each retried task separately.
        return self._job.needs(avoid=avoid - planner.tasks.avoided.get(int(rows[0]), NO_AGENTS))

    def _update_table(self, limit: int, now_s: float) -> None:
        """Update the planner's task table with the job's live and queued instances.

        Queued instances are grouped by the agents that they avoid, and at most `limit` of each
        group are added.
        """
        job, table = self._job, self._planner.tasks
        for task_id in [each for each in self._rows if not job.is_live(each)]:
            table.remove(self._rows.pop(task_id))
        for row in np.flatnonzero(table.state == WAITING).tolist():
            table.remove(row)
        for avoided, count in job.groups().items():
            for row in table.add(self._spec, range(min(count, limit)), now_s):
                table.avoid(row, avoided)

    def _check(self) -> None:
        machines = self._planner.machines
        if self._checked or not machines.usable.any():
            return
        self._checked = True
        for warning in warnings_for(self._spec, machines):
            self._warn(warning)
        measured = any(agent.network is not None for agent in machines.agents.values())
        if "bandwidth" in self._planner.policy.uses and not measured:
            self._warn("no agent has reported its traffic yet, so all links count as idle")

    def _bandwidth_shortage(self, now_s: float) -> str:
        """Return why the job waits if only bandwidth is short, which the master cannot know."""
        planner, needs = self._planner, self._planner.tasks.needs()[0].copy()
        needs[BANDWIDTH_COLUMN] = 0
        if (
            self._spec.bandwidth_mbps
            and fitting(planner.room(now_s), needs)[planner.machines.usable].any()
        ):
            return f"no agent with room has {self._spec.bandwidth_mbps:g} Mbit/s of bandwidth free"
        return ""
