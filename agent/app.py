"""The agent daemon, which runs the start-up phases in `agent.daemon` in order."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import os
import signal
import socket
from pathlib import Path

import grpc.aio

from agent import security
from agent.advertised import Listening, warn_if_unreachable
from agent.api.metrics import PREFIX
from agent.checkpoint import cleanup, heartbeat, migrate
from agent.containers.containerizers import image_runtimes
from agent.daemon import background, foundation, predecessors, reboots, settings, wiring
from agent.daemon.registration import Registration
from agent.daemon.shutdown import Shutdown
from agent.flags import AgentFlags
from agent.resources import parse_attributes, parse_domain
from mesos_py.base import gc_tuning
from mesos_py.base.clock import SystemClock
from mesos_py.errors import InvalidValue
from mesos_py.model.task_features import TASK_FEATURES
from mesos_py.resources.gpus import MODEL_ATTRIBUTE
from mesos_py.security.grpc_calls import LoginFirst, bind_guarded
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics
from mesos_py.transport import rpc
from mesos_py.transport.health import Health
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import VERSION

log = logs.get("agent")


class AgentDaemon:
    """Lifecycle of one agent. Must be created on the event loop that runs it."""

    def __init__(self, flags: AgentFlags) -> None:
        self.shutdown = Shutdown(flags.tasks_on_exit)
        self._flags = flags
        self._created = SystemClock().now()
        self._metrics = Metrics(prefix=PREFIX)
        self._metrics.report_version()
        self._registration: Registration | None = None
        self._clean_up = contextlib.AsyncExitStack()

    async def start(self) -> None:
        """Lock the work directory, bind the ports, recover and start connecting to the master.

        Raises Conflict, PortInUse or InvalidValue, after releasing everything acquired so far.
        """
        flags, shutdown = self._flags, self.shutdown
        advertised_ip = settings.advertised_ip(flags)
        attributes = parse_attributes(flags.attributes)
        domain = parse_domain(flags.domain) if flags.domain is not None else None
        settings.check_flags(flags)
        security.exposure_of(flags).check(flags.ip)
        async with contextlib.AsyncExitStack() as stack:
            base = await foundation.acquire(stack, flags, self._metrics, shutdown)
            if base is None:
                return
            is_named = any(each.name == MODEL_ATTRIBUTE for each in attributes)
            if not is_named and (model := base.devices.model(base.resources)):
                attributes += parse_attributes(f"{MODEL_ATTRIBUTE}:{model}")
            machine = heartbeat.this_machine(base.work_dir, advertised_ip)
            hostname, tls = flags.hostname or socket.gethostname(), base.guard.tls
            if tls is not None and tls.choose_host(advertised_ip, hostname) != advertised_ip:
                advertised_ip = None
            server, port = _bind_grpc(stack, base)
            info = pb.AgentInfo(
                hostname=hostname,
                ip=advertised_ip,
                port=flags.advertise_port or port,
                resources=base.resources.to_proto(),
                attributes=attributes,
                domain=domain,
                task_features=TASK_FEATURES,
                image_runtimes=image_runtimes(
                    flags.containerizers, runc=bool(flags.image_providers)
                ),
            )
            await asyncio.to_thread(predecessors.require_no_abandoned_tasks, base.work_dir, info)
            registration = self._registration = Registration(base, port, shutdown)
            parts = await wiring.wire(
                stack, base, server, info, registration, shutdown, self._created
            )
            shutdown.started = True
            tasks = background.BackgroundTasks(stack, shutdown)
            if base.devices.settings.measured:
                parts.core.state.devices.outside = await base.history.latest_outside_use()
            background.monitor_health(tasks, base, parts, registration)
            background.deny_gpus_to_logins(tasks, base, parts)
            background.govern(tasks, base, parts)
            background.serve_logins(tasks, base, parts)
            state = parts.core.state
            reboots.recognize_host(state, base.work_dir, machine)
            tasks.run(
                reboots.write_heartbeats(state, base.work_dir, machine, registration.announced)
            )
            background.connect_to_master(tasks, flags, parts)
            listening = Listening(flags.ip, port, parts.http_port)
            tasks.run(
                warn_if_unreachable(
                    info, listening, base.detector, registration.announced, base.guard.identity
                )
            )
            self._clean_up = stack.pop_all()
        log.info(
            "agent up",
            ip=flags.ip,
            port=port,
            http_port=info.http_port,
            offers=base.resources,
            version=VERSION,
        )

    async def close(self) -> None:
        """Unregister after a graceful stop and release all resources. Raise any fatal error."""
        await self.shutdown.leave_master()
        if self._registration is not None:
            self._registration.remove_port_file()
        await self._clean_up.aclose()
        if self.shutdown.failure is not None:
            raise self.shutdown.failure


def _bind_grpc(
    stack: contextlib.AsyncExitStack, base: foundation.Foundation
) -> tuple[grpc.aio.Server, int]:
    """Create the gRPC server with its health service, and return it with its port."""
    server = rpc.new_server(LoginFirst(base.logins.identify))
    stack.push_async_callback(server.stop, 0.2)
    health = Health(agent_pb2.DESCRIPTOR.services_by_name["AgentFiles"])
    health.add_to(server, base.guard)
    stack.push_async_callback(health.stop)
    return server, bind_guarded(server, base.flags.ip, base.flags.port, base.guard)


def _roll_back(work_dir: Path) -> None:
    losses = migrate.losses(work_dir)
    if not migrate.roll_back(work_dir):
        reason = f"is already rolled back, or has no {migrate.BACKUP}; nothing was changed"
        raise InvalidValue("work-dir", str(work_dir), reason)
    for each in losses:
        log.warning("lost by the rollback", what=each)
    log.info("checkpoint rolled back; start the previous release", kept=migrate.ROLLED_BACK)


async def serve(flags: AgentFlags) -> None:
    """Run an agent until SIGTERM, SIGINT or SIGUSR1. Raise MesosPyError on a fatal error."""
    if flags.recover == "rollback":
        await asyncio.to_thread(_roll_back, flags.work_dir)
        return
    if flags.recover in ("cleanup", "forget"):
        all_flags = dataclasses.asdict(flags)
        await cleanup.clean_up(
            flags.work_dir.absolute(),
            flags.isolation,
            all_flags,
            keep_reserved=flags.recover == "cleanup",
        )
        return
    daemon = AgentDaemon(flags)
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, daemon.shutdown.end)
    for number in (signal.SIGINT, signal.SIGUSR1):
        loop.add_signal_handler(number, daemon.shutdown.stop)
    try:
        await daemon.start()
        gc_tuning.settle()
        await daemon.shutdown.ended
    finally:
        await daemon.close()
    log.info("agent exited", pid=os.getpid())
