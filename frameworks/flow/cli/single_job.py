"""The body of `mesos-py flow run`: validate the options, upload files and start the run."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from frameworks.flow.cli.attached import CONNECT_S, AttachedRun, Settings
from frameworks.flow.cli.documents import document_of
from frameworks.flow.cli.loading import load_policy
from frameworks.flow.cli.reporting import PROGRAM
from frameworks.flow.core import sizing
from frameworks.flow.core.jobs import FIRST_RETRY_S, JobSpec, parse_job
from frameworks.flow.core.planner import Planner
from frameworks.flow.service.engine import Engine
from frameworks.flow.solvers.race import Solver
from mesos_py.base.ids import check_role
from mesos_py.cell.view import CellView
from mesos_py.cli import process
from mesos_py.cli.deadline import Deadline
from mesos_py.cli.local_files import files_of
from mesos_py.cli.options import naming_the_default, open_master
from mesos_py.cli.upload_option import uploaded
from mesos_py.errors import InvalidValue
from mesos_py.model.task_output import FOLLOWED_LABEL
from mesos_py.resources.gpus import count_gpus
from mesos_py.scheduler.default_sizes import checked_size
from mesos_py.security.defaults import default_master
from mesos_py.telemetry import logs
from mesos_py.v1.types_pb2 import FrameworkInfo

# The networks of one job take milliseconds.
SOLVER_TIMEOUT_S: Final = 10.0
MAX_FAILOVER_S: Final = 365 * 86400.0


def run_job(master: str | None, options: dict[str, Any]) -> int:
    """Run the job that the options describe, and return its exit code."""
    document, policy = document_of(options), load_policy(options["policy"])
    with document.naming_options():
        requested = parse_job(document.fields)
        policy.check(requested)
    delay_s = options["retry_delay_s"]
    if delay_s is not None and not requested.retries:
        raise InvalidValue("--retry-delay", delay_s, "requires --retry")
    settings = _settings_of(master or default_master(), requested, options)
    logs.setup("error")
    process.resume_gc()
    with (
        naming_the_default(master),
        document.naming_options(),
        Deadline(options["timeout_s"], PROGRAM) as deadline,
        # The solver's process starts first, so that it loads OR-Tools while this one connects.
        contextlib.closing(Solver(SOLVER_TIMEOUT_S)) as solver,
        contextlib.ExitStack() as stack,
    ):
        with deadline.interrupting():
            fields = _default_size(master, options["role"], document.fields) | document.fields
            sending = uploaded(
                _paths_to_upload(requested, options["uploads"]),
                options["upload_exclude"],
                settings.master,
                user=settings.framework.user,
                program=PROGRAM,
                quiet=settings.quiet,
            )
            uploads = stack.enter_context(sending)

        def job_for(view: CellView) -> JobSpec:
            spec = parse_job(sizing.resolved(fields, view.agents.values()))
            return replace(
                spec,
                uris=(*spec.uris, *uploads),
                labels={**spec.labels, FOLLOWED_LABEL: ""},
                ports=options["ports"],
                retry_delay_s=FIRST_RETRY_S if delay_s is None else delay_s,
            )

        async def run() -> int:
            engine = Engine(
                Planner(policy, options["role"], options["rack_attribute"]), None, solver
            )
            return await AttachedRun(engine, job_for, settings, deadline).run()

        return asyncio.run(run())


def _settings_of(master: str, job: JobSpec, options: Mapping[str, Any]) -> Settings:
    if (failover_s := options["failover_timeout_s"]) > MAX_FAILOVER_S:
        raise InvalidValue("--failover-timeout", failover_s, "must be at most 365 days")
    framework = FrameworkInfo(
        name=job.name,
        user=options["user"] or "",
        role=check_role("--role", options["role"]),
        failover_timeout=failover_s,
    )
    framework.capabilities.add(type=FrameworkInfo.Capability.RESERVATION_REFINEMENT)
    # Other jobs stay off GPU agents. The CPUs there should be a last resort, which the flow
    # policies cannot express.
    if count_gpus(job.needs.scalars):
        framework.capabilities.add(type=FrameworkInfo.Capability.GPU_RESOURCES)
    prefix = job.instances > 1 if options["prefix"] is None else options["prefix"]
    return Settings(master, framework, prefix=prefix, quiet=options["quiet"])


def _default_size(master: str | None, role: str, fields: Mapping[str, Any]) -> dict[str, int]:
    """Ask the master for the default `cpus` and `mem`, which depend on the role's limits."""
    if "mem" in fields and "gpus" not in fields:
        return {}
    with open_master(master, CONNECT_S) as client:
        return checked_size(client, role, fields.get("cpus"), fields.get("gpus", 0))


def _paths_to_upload(job: JobSpec, paths: tuple[str, ...]) -> tuple[str, ...]:
    """Add a program such as ./job.sh to the --upload paths, unless something else provides it."""
    if job.uris or job.image:
        return paths
    uses_shell = isinstance(job.command, str)
    words = (job.command,) if isinstance(job.command, str) else job.command
    return files_of({"command": words, "shell": uses_shell, "uploads": paths}).paths
