"""The body of `mesos-py flow serve`."""

from __future__ import annotations

from typing import Any

from frameworks.flow.cli.loading import load_policy
from frameworks.flow.service.server import Settings, serve
from mesos_py.base.ids import check_role
from mesos_py.cli.daemon import unattended
from mesos_py.errors import InvalidValue
from mesos_py.security.defaults import default_master
from mesos_py.telemetry import logs


@unattended()
def run_server(master: str | None, options: dict[str, Any]) -> None:
    """Validate the options and run the queue."""
    if options["solver_timeout_s"] <= 0:
        raise InvalidValue("--solver-timeout", options["solver_timeout_s"], "must be positive")
    if not options["name"].strip():
        raise InvalidValue("--name", options["name"], "must not be empty")
    settings = Settings(
        master=master or default_master(),
        state_dir=options["state_dir"],
        policy_name=options["policy"],
        policy=load_policy(options["policy"]),
        name=options["name"],
        role=check_role("--role", options["role"]),
        user=options["user"] or "",
        rack_attribute=options["rack_attribute"],
        incremental=options["solver"] == "race",
        solver_timeout_s=options["solver_timeout_s"],
    )
    logs.setup(options["log_level"], options["log_format"])
    serve(settings)
