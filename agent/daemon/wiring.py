"""The second phase of start-up: creating the agent's components and connecting them."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import os
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import grpc.aio

from agent import security
from agent.accounts.search import AccountSearch
from agent.api.connectivity import ConnectivityService
from agent.api.executor_service import ExecutorServer, ExecutorService
from agent.api.executor_streams import ExecutorStreams
from agent.api.files import FileService
from agent.api.history import HistoryService
from agent.api.http.sandboxes import SandboxFiles
from agent.api.http.server import AgentHttp
from agent.api.inspection import InspectionService
from agent.api.master_link import MasterLink
from agent.api.metrics import StartupInfo, serve_operator_api, usage_reader
from agent.api.shell import Shell
from agent.api.stdin import InputService
from agent.api.streams.ports import Ports
from agent.api.streams.terminals import Terminals
from agent.containers import containerizers
from agent.containers.credentials import ExecutorCredentials
from agent.containers.image_lookups import ImageLookups
from agent.containers.images.bundle import bundle_ids
from agent.containers.images.runtime import ImageRuntime
from agent.containers.launcher import Launcher
from agent.containers.nested.manager import NestedContainers
from agent.containers.prefetch import prefetch
from agent.containers.probe_routing import create_prober
from agent.containers.router import Router
from agent.containers.warden.server import OnAgentLoss
from agent.core.agent import AgentCore
from agent.core.state.agent_state import Settings
from agent.core.tasks.nested import NestedPolicy
from agent.daemon import recovery, settings
from agent.daemon.foundation import Foundation
from agent.daemon.registration import Registration
from agent.daemon.shared_disk import start_sandboxes
from agent.daemon.shutdown import Shutdown
from agent.devices.census import Census
from agent.fetcher.fetcher import Fetcher
from agent.fetcher.outputs import from_cluster
from agent.fetcher.uploads import from_leader
from agent.flags import AgentFlags
from agent.ids import RandomIds
from agent.isolation.runner import IsolatorRunner
from agent.loopback.manager import PrivateLoopback
from agent.os_level.users import Users
from agent.sandboxes.manager import SandboxManager
from agent.services.manager import Services
from agent.templates.manager import Download, Templates
from agent.usage.collector import UsageCollector
from agent.volumes.eraser import Eraser
from agent.volumes.links import VolumeLinks
from agent.volumes.manager import VolumeManager
from agent.volumes.store import VolumeStore
from mesos_py.base.address import Address
from mesos_py.base.clock import Now, SystemClock
from mesos_py.base.local_hosts import LOOPBACK, is_local_agent
from mesos_py.config import mesos_compat
from mesos_py.v1 import agent_pb2_grpc, connectivity_pb2_grpc, inspection_pb2_grpc
from mesos_py.v1 import types_pb2 as pb

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher


@dataclass(frozen=True)
class Components:
    """The parts of a started agent that its background tasks work with."""

    core: AgentCore
    shell: Shell
    link: MasterLink
    launcher: Launcher
    docker: DockerLauncher | None
    sandboxes: SandboxManager
    usage: UsageCollector
    http_port: int
    services: Services
    loopback: PrivateLoopback


async def wire(
    stack: contextlib.AsyncExitStack,
    base: Foundation,
    server: grpc.aio.Server,
    info: pb.AgentInfo,
    registration: Registration,
    shutdown: Shutdown,
    created: Now,
) -> Components:
    """Create the components, recover the containers and start serving. Sets `info.http_port`.

    `stack` closes the components in reverse order, so their order here also governs shutdown.
    """
    flags, metrics, work_dir = base.flags, base.metrics, str(base.work_dir)
    executor_server = ExecutorServer(base.work_dir)
    stack.push_async_callback(executor_server.close)
    sandboxes, sandbox_files = _sandboxes(stack, base, registration)
    http = await _serve_http(stack, base, sandbox_files)
    info.http_port = flags.advertise_http_port or http.port

    core_settings = settings.core_settings(base, info, executor_server.endpoint, http.port)
    core, recovered, volumes = _restore_core(base, core_settings, info)
    registration.agent_id, registration.containers = recovered.agent_id, core.state.containers
    sandbox_files.user_of = core.user_of
    shell = shutdown.shell = Shell(
        core, SystemClock(), metrics, base.checkpoint, registration, sandboxes, base.health
    )
    stack.callback(shell.close)
    files = _file_service(stack, base, core, sandboxes, registration)
    executors, fetcher = ExecutorStreams(shell), _fetcher(base, shell, sandboxes)

    loopback = await _private_loopback(stack, base, core, shutdown)
    launcher = _posix_launcher(base, shell, fetcher, sandboxes, loopback)
    launcher.signals.records = core
    services = _services(stack, flags, core, shutdown)
    link = shutdown.link = _master_link(base, shell, services)
    docker = containerizers.docker_launcher(
        dataclasses.asdict(flags),
        core_settings,
        shell,
        fetcher,
        metrics,
        launcher.signals,
        launcher.users,
    )
    registration.launcher, registration.docker = launcher, docker
    if recovered.agent_id:
        launcher.isolator_runner = IsolatorRunner(registration.create_isolators())
    stack.push_async_callback(shutdown.close_launchers, launcher, docker)
    prober = create_prober(
        stack, core, shell, launcher, docker, isolate_users=bool(flags.isolate_users)
    )
    nested = _nested_containers(flags, shell, launcher, docker)
    router = _router(base, launcher, docker, services)
    shell.wire(link, router, executors, files, prober, nested, volumes)
    shell.use_templates(
        _templates(
            stack,
            shell,
            router,
            services,
            partial(prefetch, core_settings.provided, fetcher, launcher, docker),
        )
    )
    _serve_image_lookups(stack, shell, launcher, docker)

    docker_saved, others = containerizers.split(
        recovered.containers,
        flags.containerizers,
        bundle_ids(work_dir),
        runc=bool(flags.image_providers),
    )
    if docker is not None:
        # A recovering agent has other tasks to manage, so it starts even without dockerd.
        await docker.start(docker_saved, required=not recovered.agent_id)
    await launcher.start(others)
    images = launcher.images.store if launcher.images else None
    start_sandboxes(base, sandboxes, shell, fetcher, images)
    await executor_server.start(ExecutorService(executors, base.logins.executors))
    if launcher.images is not None:
        launcher.images.link_sockets(executor_server.endpoint)
    if docker is not None and recovered.agent_id:
        docker.recover(recovered.agent_id, docker_saved)
    shell.accept_executors()
    http.executors.open(executors)

    used = usage_reader(launcher, docker)
    startup = StartupInfo(
        mesos_compat.as_texts(flags), created, recovered.stats, flags.fetcher_cache_size_bytes
    )
    serve_operator_api(
        stack, server, core, used, metrics, http, startup, nested=nested, images=images
    )
    _add_task_services(server, http, base, core, files, launcher, docker)
    await server.start()
    usage = UsageCollector(core.state, used, SystemClock())
    return Components(
        core, shell, link, launcher, docker, sandboxes, usage, http.port, services, loopback
    )


def _sandboxes(
    stack: contextlib.AsyncExitStack, base: Foundation, registration: Registration
) -> tuple[SandboxManager, SandboxFiles]:
    limits = base.flags.sandbox_limits(evict=base.flags.enforce_container_disk_quota)
    manager = SandboxManager(base.work_dir, limits, base.metrics)
    stack.push_async_callback(manager.close)
    files = SandboxFiles(
        str(base.work_dir),
        lambda: registration.agent_id,
        manager.is_live,
        manager.removals,
        manager.cuts,
        base.metrics,
    )
    manager.on_ended = files.ended
    return manager, files


async def _serve_http(
    stack: contextlib.AsyncExitStack, base: Foundation, files: SandboxFiles
) -> AgentHttp:
    flags = base.flags
    http = AgentHttp(base.work_dir, files, flags, base.logins)
    stack.push_async_callback(http.close)
    hostname = flags.hostname or ""
    local = flags.ip == LOOPBACK and is_local_agent(hostname)
    await http.serve(hostname if local else flags.ip, flags.http_port)
    http.count(base.metrics)
    return http


def _restore_core(
    base: Foundation, core_settings: Settings, info: pb.AgentInfo
) -> tuple[AgentCore, recovery.Recovered, VolumeManager]:
    store = VolumeStore(core_settings.work_dir)
    core = AgentCore(core_settings, info, base.signer or RandomIds(), store)
    core.state.archive = base.history
    core.on_devices(base.devices.scan())
    base.devices.restore_xids(core.state.devices, core_settings.boot_id)
    recovered = recovery.restore(core, base.checkpoint, store, info, base.work_dir)
    base.history.start(recovered=bool(recovered.agent_id))
    base.logins.executors.open(core.state)
    eraser = Eraser(store, base.metrics)
    if store.used:
        # Finish deletions that the previous run left incomplete.
        eraser.erase()
    return core, recovered, VolumeManager(VolumeLinks(core_settings.work_dir), eraser)


def _file_service(
    stack: contextlib.AsyncExitStack,
    base: Foundation,
    core: AgentCore,
    sandboxes: SandboxManager,
    registration: Registration,
) -> FileService:
    files = FileService(
        str(base.work_dir),
        lambda: registration.agent_id,
        core.find_task,
        sandboxes.removals,
        sandboxes.cuts,
        base.logins,
        kept=sandboxes.keeper.results.get,
        discard=sandboxes.discard,
    )
    stack.callback(files.close)
    return files


def _fetcher(base: Foundation, shell: Shell, sandboxes: SandboxManager) -> Fetcher:
    uploads = partial(from_leader, base.detector, base.identity)
    fetcher = Fetcher(str(base.work_dir), base.flags.fetcher_limits(), base.metrics, uploads)
    fetcher.outputs = partial(from_cluster, base.detector, base.identity)
    fetcher.stamp_inputs = sandboxes.keeper.stamp_inputs
    fetcher.link_outputs, fetcher.on_missing = sandboxes.keeper.link_outputs, shell.outputs_missing
    return fetcher


def _services(
    stack: contextlib.AsyncExitStack, flags: AgentFlags, core: AgentCore, shutdown: Shutdown
) -> Services:
    services = Services(core.state, flags.service_forwarding)
    stack.push_async_callback(lambda: services.close(keep_rules=shutdown.keep_tasks))
    return services


async def _private_loopback(
    stack: contextlib.AsyncExitStack, base: Foundation, core: AgentCore, shutdown: Shutdown
) -> PrivateLoopback:
    loopback = PrivateLoopback(core.state, wanted=base.flags.private_loopback)
    stack.push_async_callback(
        lambda: asyncio.to_thread(loopback.close, keep_tasks=shutdown.keep_tasks)
    )
    await asyncio.to_thread(loopback.recover)
    base.metrics.watch(
        "private_loopback",
        "Whether the loopback servers of tasks accept only their own users",
        lambda: loopback.is_enforced,
    )
    return loopback


def _master_link(base: Foundation, shell: Shell, services: Services) -> MasterLink:
    return MasterLink(
        base.detector,
        shell,
        settings.registration_backoff(base.flags),
        os.urandom(8).hex(),
        identity=base.identity,
        access_token=base.logins.master_token,
        policy=base.policy,
        services=services,
        loopback_only=base.guard.is_owner_only,
    )


def _posix_launcher(
    base: Foundation,
    shell: Shell,
    fetcher: Fetcher,
    sandboxes: SandboxManager,
    loopback: PrivateLoopback,
) -> Launcher:
    flags, work_dir = base.flags, str(base.work_dir)
    on_loss = OnAgentLoss.WAIT if flags.tasks_on_exit == "keep" else OnAgentLoss.KILL
    launcher = Launcher(
        work_dir,
        shell,
        fetcher,
        on_loss,
        flags.recovery_timeout_s,
        users=Users(switch=flags.switch_user, prepare=loopback.protect),
        temp_dirs=sandboxes.temp_dirs,
        images=ImageRuntime(vars(flags), work_dir, base.metrics) if flags.image_providers else None,
        private_volumes=bool(flags.isolate_users),
    )
    loopback.warden_pid = lambda: launcher.warden_pid
    return launcher


def _router(
    base: Foundation, launcher: Launcher, docker: DockerLauncher | None, services: Services
) -> Router:
    credentials = ExecutorCredentials(base.work_dir, base.signer, base.guard.tls)
    return Router(launcher, docker, lambda spec: services.names.add_to(credentials.add_to(spec)))


def _templates(
    stack: contextlib.AsyncExitStack,
    shell: Shell,
    router: Router,
    services: Services,
    download: Download,
) -> Templates:
    templates = Templates(shell.core.state, router, shell, services, download)
    stack.push_async_callback(templates.close)
    return templates


def _serve_image_lookups(
    stack: contextlib.AsyncExitStack,
    shell: Shell,
    launcher: Launcher,
    docker: DockerLauncher | None,
) -> None:
    lookups = ImageLookups(shell, launcher, docker)
    stack.push_async_callback(lookups.close)
    shell.use_image_lookups(lookups.start)


def _nested_containers(
    flags: AgentFlags, shell: Shell, launcher: Launcher, docker: DockerLauncher | None
) -> NestedContainers:
    def is_docker(container_id: str) -> bool:
        return docker is not None and container_id in docker

    allowed = NestedPolicy(flags.nested_containers)
    return NestedContainers(shell.core.state, launcher, shell.kill_requested, is_docker, allowed)


def _add_task_services(
    server: grpc.aio.Server,
    http: AgentHttp,
    base: Foundation,
    core: AgentCore,
    files: FileService,
    launcher: Launcher,
    docker: DockerLauncher | None,
) -> None:
    """Add the services for the files, stdin, streams, history and connections of tasks."""
    agent_pb2_grpc.add_AgentFilesServicer_to_server(files, server)
    writers = [each.stdin for each in (launcher, docker) if each is not None]
    stdin = InputService(core.find_task, writers, files.output.expect_echo, base.logins)
    agent_pb2_grpc.add_AgentInputServicer_to_server(stdin, server)
    ports = None if NestedPolicy(base.flags.nested_containers) is NestedPolicy.OFF else Ports()
    http.streams.open(core.state, Terminals(core.state, files, stdin), ports)
    history = HistoryService(base.history, core.state, base.logins)
    agent_pb2_grpc.add_AgentHistoryServicer_to_server(history, server)
    connectivity = ConnectivityService(core.state, base.logins, lambda: _master_ports(base))
    connectivity_pb2_grpc.add_AgentConnectivityServicer_to_server(connectivity, server)
    _add_inspection_service(server, base, core)


def _add_inspection_service(server: grpc.aio.Server, base: Foundation, core: AgentCore) -> None:
    flags = base.flags
    census, accounts = Census(flags, flags.resources), AccountSearch(switch=flags.switch_user)
    service = InspectionService(
        core.state, base.logins, census, accounts.find, flags.advertise_ip or ""
    )
    inspection_pb2_grpc.add_AgentInspectionServicer_to_server(service, server)


def _master_ports(base: Foundation) -> list[Address]:
    """Return the masters' gRPC addresses, unless ZooKeeper has them, and those for renewals."""
    listed = [] if "://" in base.flags.master else base.masters.addresses()
    return [*listed, *security.master_http_addresses(base.flags, base.masters)]
