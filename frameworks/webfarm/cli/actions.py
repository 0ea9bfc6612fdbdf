"""Implementation of `mesos-py webfarm up`, `deploy` and `down`."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import click

from frameworks.runtime import failover
from frameworks.webfarm.cluster_queries import ClusterQueries
from frameworks.webfarm.core.haproxy import Front
from frameworks.webfarm.haproxy.process import Haproxy
from frameworks.webfarm.options import FarmFlags
from frameworks.webfarm.run import Settings, Wrapper
from frameworks.webfarm.state import StateDirectory
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.base.ids import check_role
from mesos_py.base.local_hosts import LOOPBACK
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, NotFound, Unavailable
from mesos_py.operator import OperatorClient
from mesos_py.scheduler.aio import default_user
from mesos_py.security.defaults import default_master

POLL_INTERVAL_S: Final = 0.1
MASTER_TIMEOUT_S: Final = 10.0


def run_farm(master: str | None, flags: FarmFlags) -> None:
    """Run the wrapper until a signal or a `down` request. Raises MesosPyError."""
    lock = _acquire_lock(flags.state_dir)
    try:
        limits = flags.limits()
        settings = Settings(
            master=master or default_master(),
            name=flags.name,
            role=check_role("--role", flags.role),
            user=flags.user or _server_user(),
            site=flags.site,
            period_s=flags.period_s,
            failover_s=flags.failover_s,
            limits=limits,
            rules=flags.rules(),
        )
        asyncio.run(_run(settings, flags))
    finally:
        lock.release()


async def _run(settings: Settings, flags: FarmFlags) -> None:
    balancer = Haproxy(flags.state_dir, await _choose_front(settings.master, flags))
    try:
        state = StateDirectory(flags.state_dir)
        await Wrapper(settings, state, balancer, flags.apache()).run()
    except ExceptionGroup as group:
        # Report only the first failure, after which the task group cancelled the other workers.
        if group.split(MesosPyError)[1] is not None:
            raise
        raise _first_error(group) from group
    finally:
        balancer.leave()


async def _choose_front(master: str, flags: FarmFlags) -> Front:
    """Return HAProxy's settings, with the default of --bind resolved."""
    public = flags.front()
    if public.bind:
        return public
    private = replace(public, bind=LOOPBACK)
    # Keep the bind address of a running HAProxy. That process must be adopted even if the master is
    # down.
    for front in (public, private):
        if await Haproxy(flags.state_dir, front).is_running():
            return front
    return private if await ClusterQueries(master).is_local_cluster() else public


def _first_error(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def deploy_site(directory: Path, site: str, timeout_s: float) -> None:
    """Request a deployment from the running wrapper and print progress until it finishes.

    Raises Unavailable if no wrapper is running, and MesosPyError if the deployment fails.
    """
    if not site:
        raise InvalidValue("SITE", site, "must not be empty")
    state = StateDirectory(directory)
    status = _require_status(state)
    if not status["running"]:
        raise Unavailable(
            f"the farm in {directory} is unmanaged: `mesos-py webfarm up` is not running"
        )
    request = state.submit_request(site=site)
    last_progress = ""

    def poll_outcome() -> str | None:
        nonlocal last_progress
        status = _require_status(state)
        if status["handled"] < request.number:
            return None
        if status["handled"] > request.number:
            raise Conflict("a newer request superseded this deployment")
        rollout = status["rollout"]
        text = _progress(status)
        if rollout["outcome"] == "rolling" and text != last_progress:
            last_progress = text
            click.echo(text, err=True)
        return None if rollout["outcome"] == "rolling" else str(rollout["outcome"])

    if _wait_until(poll_outcome, timeout_s, "the deployment is still in progress") == "failed":
        raise MesosPyError(f"deployment stopped: {_require_status(state)['rollout']['why']}")
    click.echo(f"deployed {site} to {len(_require_status(state)['servers'])} servers")


def stop_farm(directory: Path, master: str | None, timeout_s: float) -> None:
    """Shut down a farm, through its wrapper if one is running. Raises NotFound if there is none."""
    state = StateDirectory(directory)
    record = state.record()
    if record is None:
        raise state.no_farm()
    try:
        lock = DirectoryLock(directory)
    except Conflict:
        state.submit_request(down=True)
        _wait_until(lambda: state.record() is None, timeout_s, "the farm is still running")
        return
    try:
        asyncio.run(_close_balancer(directory))
        if record.framework_id:
            where = master or record.master
            with OperatorClient(
                where,
                timeout_s=MASTER_TIMEOUT_S,
                election_timeout_s=min(timeout_s, ELECTION_TIMEOUT_S),
            ) as client:
                try:
                    failover.teardown(client, record.framework_id)
                except NotFound:
                    click.echo("the framework was already removed from the master", err=True)
        state.clear()
    finally:
        lock.release()


async def _close_balancer(directory: Path) -> None:
    balancer = Haproxy(directory, Front())
    try:
        await balancer.close()
    finally:
        balancer.leave()


def _acquire_lock(directory: Path) -> DirectoryLock:
    try:
        return DirectoryLock(directory)
    except Conflict as error:
        raise Conflict(
            f"the farm in {directory} is already managed by process {error.fields['pid']}",
            field="state-dir",
            value=str(directory),
        ) from None


def _server_user() -> str:
    """Return the current user, or www-data for root because Apache refuses to serve as root."""
    return "www-data" if os.geteuid() == 0 else default_user()


def _require_status(state: StateDirectory) -> dict[str, Any]:
    status = state.status()
    if status is None:
        raise state.no_farm()
    return status


def _progress(status: dict[str, Any]) -> str:
    version = status["rollout"]["version"]
    new = [each for each in status["servers"] if each["version"] == version]
    serving = sum(each["phase"] == "serving" for each in new)
    waits = f"; waiting: {status['waits'][0]}" if status["waits"] else ""
    return f"{serving} of {status['wanted']} replaced{waits}"


def _wait_until(check: Callable[[], Any], timeout_s: float, message: str) -> Any:
    """Poll until `check` returns a true value, and return it. Raises Unavailable on timeout."""
    end_s = time.monotonic() + timeout_s
    while not (found := check()):
        if time.monotonic() > end_s:
            raise Unavailable(f"{message} after {timeout_s:g} s")
        time.sleep(POLL_INTERVAL_S)
    return found
