"""The last phase of agent start-up, which starts the background loops.

The loops check the host's health, divide CPU time and process IDs among containers, serve logins,
keep the connection to the master, and sample resource usage.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Coroutine, Sequence
from functools import partial

from agent import security
from agent.core.state.gpu_state import Reading
from agent.daemon.confinement import usable_capacity
from agent.daemon.foundation import Foundation
from agent.daemon.registration import Registration
from agent.daemon.shutdown import Shutdown
from agent.daemon.wiring import Components
from agent.devices import suspects
from agent.devices.denial import DenialKeeper
from agent.flags import AgentFlags
from agent.governor.cpu import CpuWeights
from agent.governor.loop import Governor
from agent.health.monitor import Host
from agent.health.processes import ProcessChecks
from agent.usage.network import NetworkSampler
from agent.usage.totals import report_totals
from mesos_py.errors import InternalError
from mesos_py.host.gpu_denial import GpuDenial
from mesos_py.v1.agent_pb2 import Call


class BackgroundTasks:
    """The agent's background asyncio tasks, which are cancelled when `stack` is closed."""

    def __init__(self, stack: contextlib.AsyncExitStack, shutdown: Shutdown) -> None:
        self._stack = stack
        self._shutdown = shutdown

    def run(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        """Run a coroutine in the background. Its failure does not stop the agent."""
        task = asyncio.create_task(work)
        self._stack.push_async_callback(_cancel_and_wait, task)
        return task

    def run_essential(self, name: str, work: Coroutine[None, None, None]) -> None:
        """Run a coroutine in the background, and make the agent exit if it fails."""

        def ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()) is not None:
                self._shutdown.fail(InternalError(f"{name}: {type(error).__name__}: {error}"))

        self.run(work).add_done_callback(ended)


def monitor_health(
    tasks: BackgroundTasks, base: Foundation, parts: Components, registration: Registration
) -> None:
    """Start checking the host and its devices."""
    flags, health = base.flags, base.health

    def changed() -> None:
        parts.link.report_health(health.problems)
        parts.core.on_health(health.reason)

    scanned = base.devices.monitor.driver

    def on_readings(readings: Sequence[Reading]) -> None:
        nonlocal scanned
        if scanned != base.devices.monitor.driver:
            scanned = base.devices.monitor.driver
            parts.shell.refresh_devices()
        parts.shell.on_gpu_readings(readings)
        base.devices.store_xids(parts.core.state.devices, parts.core.state.settings.boot_id)

    checks = ProcessChecks(parts.launcher, base.work_dir).by_name(flags.health_script)
    if parts.docker is not None:
        checks["docker"] = parts.docker.check
    host = Host(checks, lambda: registration.agent_id, parts.launcher.replace_warden, changed)
    tasks.run_essential("health monitor", health.run(host))
    parts.shell.scan_devices, parts.shell.hold_device = base.devices.scan, base.devices.hold
    watch = base.devices.watch(flags.health_interval_s, parts.shell.refresh_devices)
    tasks.run_essential("device monitor", watch)
    tasks.run_essential("GPU monitor", base.devices.monitor.run(on_readings))
    tests = suspects.serve(parts.shell.suspects, flags.health_timeout_s, parts.shell.on_gpu_tested)
    tasks.run_essential("GPU tests", tests)


def deny_gpus_to_logins(tasks: BackgroundTasks, base: Foundation, parts: Components) -> None:
    """Start following the policy's switch for the GPUs."""
    denial, pool = GpuDenial(base.work_dir), parts.core.state.devices
    if pool.measured or denial.exists:
        keeper = DenialKeeper(denial, pool, parts.core.state.info.hostname)
        tasks.run_essential("GPU denial", keeper.run(base.guard))


def govern(tasks: BackgroundTasks, base: Foundation, parts: Components) -> None:
    """Start the loop that divides CPU time and process IDs among containers with cgroups."""
    flags = base.flags
    if "cgroups" not in flags.isolation and parts.docker is None:
        return
    usable, offered = usable_capacity(flags).cpus, base.resources.plain.scalar("cpus")
    weights = CpuWeights(usable, offered, favours_services=flags.cgroups_service_precedence)
    governor = Governor(parts.core.state, parts.shell, weights, flags.cgroups_pids_limit or 0)
    governor.count(base.metrics)
    tasks.run_essential("governor", governor.run())


def serve_logins(tasks: BackgroundTasks, base: Foundation, parts: Components) -> None:
    """Start serving the logins of Unix accounts, if the agent has joined with a token."""
    flags = base.flags
    if not flags.renew_from:
        return
    from agent.accounts.service import LoginService

    masters = partial(security.master_http_addresses, flags, base.masters)
    has_cgroups = "cgroups" in flags.isolation
    service = LoginService(
        flags.login_socket, base.policy, masters, parts.core.state, has_cgroups=has_cgroups
    )
    tasks.run(service.run())


def connect_to_master(tasks: BackgroundTasks, flags: AgentFlags, parts: Components) -> None:
    """Start connecting to the master and sampling the usage to report to it."""
    link = parts.link

    def sampled(totals: Call.Usage | None) -> None:
        parts.shell.flush_container_events()  # Checkpoint new memory peaks.
        link.report_usage(totals)

    tasks.run_essential("service addresses", parts.services.run())
    tasks.run_essential("private loopback", parts.loopback.run())
    tasks.run_essential("link to the master", link.run())
    if interval_s := flags.usage_sample_interval_s:
        tasks.run(report_totals(parts.usage, interval_s, sampled))
    if interval_s := flags.network_sample_interval_s:
        addresses = [ip for ip in (flags.advertise_ip, flags.ip) if ip is not None]
        sampler = NetworkSampler(
            flags.network_interface, addresses, flags.network_speed, link.report_network
        )
        tasks.run(sampler.run(interval_s))


async def _cancel_and_wait(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait([task])
