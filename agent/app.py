"""The agent daemon: wiring, start-up and shutdown."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import ipaddress
import os
import random
import signal
import socket
from collections.abc import Coroutine
from functools import partial
from typing import TYPE_CHECKING, Final

import grpc.aio

from agent import security
from agent.advertised import Listening, warn_if_unreachable
from agent.api.access.executors import ExecutorAuth
from agent.api.access.logins import Logins
from agent.api.executor_service import ExecutorServer, ExecutorService
from agent.api.executor_streams import ExecutorStreams
from agent.api.files import FileService
from agent.api.history import HistoryService
from agent.api.http.flags import executor_ip
from agent.api.http.sandboxes import SandboxFiles
from agent.api.http.server import AgentHttp
from agent.api.http.waiting import waiting_server
from agent.api.master_link import MasterLink
from agent.api.metrics import PREFIX, StartupInfo, serve_operator_api, usage_reader
from agent.api.shell import WRITE_RETRY_S, Shell
from agent.api.stdin import InputService
from agent.api.v0.metrics import RecoveryStats
from agent.checkpoint import cleanup, clones
from agent.checkpoint.history import AgentHistory
from agent.checkpoint.store import Checkpoint, CheckpointUnwritable, DiskFull, boot_id
from agent.containers import containerizers
from agent.containers.credentials import ExecutorCredentials
from agent.containers.images.bundle import bundle_ids
from agent.containers.images.runtime import ImageRuntime
from agent.containers.launcher import Launcher
from agent.containers.nested.manager import NestedContainers
from agent.containers.probe_routing import create_prober
from agent.containers.router import Router
from agent.containers.warden.server import OnAgentLoss
from agent.core.agent import AgentCore
from agent.core.recovery import SavedContainer, agent_record, require_compatible
from agent.core.state.agent_state import Settings
from agent.core.tasks.nested import NestedPolicy
from agent.default_executor.program import command_line, python_path
from agent.devices.manager import DeviceManager
from agent.executor_key import ExecutorSigner, load_key
from agent.fetcher.fetcher import Fetcher
from agent.fetcher.uploads import from_leader
from agent.flags import AgentFlags
from agent.health.disk import Disk
from agent.health.monitor import HealthMonitor, Host
from agent.health.processes import ProcessChecks, check_script
from agent.ids import RandomIds
from agent.isolation import base as isolation
from agent.isolation.runner import IsolatorRunner
from agent.os_level.users import Users
from agent.resources import offered, parse_attributes, parse_domain, warn_of_ephemeral_ports
from agent.sandboxes.manager import SandboxManager
from agent.sandboxes.privacy import hide_ids
from agent.usage.collector import UsageCollector
from agent.usage.network import NetworkSampler, check_interface
from agent.usage.totals import report_totals
from agent.volumes.eraser import Eraser
from agent.volumes.links import VolumeLinks
from agent.volumes.manager import VolumeManager
from agent.volumes.store import VolumeStore
from mesos_py.base.address import Address
from mesos_py.base.atomic_files import DirectoryLock, write_atomically
from mesos_py.base.clock import SystemClock
from mesos_py.base.local_hosts import LOOPBACK, is_local_agent
from mesos_py.config import mesos_compat
from mesos_py.election import Backoff, Detector, parse_master
from mesos_py.errors import InternalError, InvalidValue, MesosPyError, Refused
from mesos_py.resources import Resources
from mesos_py.security.grpc_calls import LoginFirst
from mesos_py.security.guard import Realm
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.security.tokens import new_token
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics
from mesos_py.transport import rpc
from mesos_py.transport.health import Health
from mesos_py.v1 import agent_pb2, agent_pb2_grpc
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import VERSION

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher

log = logs.get("agent")

# Shutdown timeouts for the last status acknowledgements and for sending UNREGISTER.
FINAL_ACK_TIMEOUT_S: Final = 2.0
UNREGISTER_TIMEOUT_S: Final = 3.0


class AgentDaemon:
    """Lifecycle of one agent. Must be created on the event loop that runs it."""

    def __init__(self, flags: AgentFlags) -> None:
        self.flags = flags
        self.work_dir = flags.work_dir.absolute()
        self.port = 0
        # Resolved when the daemon should exit. `close` raises the failure, if any.
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._failure: MesosPyError | None = None
        self._created = SystemClock().now()
        self._recovery = RecoveryStats()
        self._metrics = Metrics(prefix=PREFIX)
        self._metrics.report_version()
        self._stop_requests = 0
        # Whether to leave tasks running on exit.
        self._keep_tasks = False
        # Whether all tasks have exited and the agent id should be discarded.
        self._discard_identity = False
        self._started = False
        self._agent_id = ""
        # Whether the agent has registered, and written its port file, since it started.
        self._announced = False
        self._registered = asyncio.Event()
        self._resources = Resources()
        self._clean_up = contextlib.AsyncExitStack()
        self._shell: Shell | None = None
        self._link: MasterLink | None = None
        self._launcher: Launcher | None = None
        self._docker: DockerLauncher | None = None

    async def start(self) -> None:
        """Lock the work directory, bind the ports, recover and start connecting to the master.

        Raises Conflict, PortInUse or InvalidValue, after releasing everything acquired so far.
        """
        flags = self.flags
        advertised_ip = _advertised_ip(flags)
        attributes = parse_attributes(flags.attributes)
        domain = parse_domain(flags.domain) if flags.domain is not None else None
        isolation.resolve(flags.isolation)
        if flags.enforce_container_disk_quota and "disk" not in flags.isolation:
            reason = "requires --isolation disk"
            raise InvalidValue("enforce-container-disk-quota", "true", reason)
        containerizers.check(flags.containerizers)
        check_interface(flags.network_interface)
        if flags.health_script is not None:
            check_script(flags.health_script)
        async with contextlib.AsyncExitStack() as stack:
            self._guard = security.make_guard(flags)
            stack.callback(self._guard.close)
            self._identity = security.identity_of(flags, self._guard)
            detector = parse_master(
                flags.master, session_timeout_s=flags.zk_session_timeout_s, identity=self._identity
            )
            stack.push_async_callback(detector.close)
            stack.callback(DirectoryLock(self.work_dir).release)
            self._health = HealthMonitor(Disk(self.work_dir, flags), flags, self._metrics)
            if (checkpoint := await self._open_checkpoint()) is None:
                return
            self._checkpoint = checkpoint
            stack.callback(self._close_checkpoint)
            self._history = AgentHistory(self.work_dir, flags.history_max_size_bytes)
            stack.push_async_callback(self._history.close)
            self._detect_resources()
            if flags.isolate_users:
                await asyncio.to_thread(hide_ids, str(self.work_dir))
            self._policy = PolicyKeeper(self._guard, self.work_dir)
            self._guard.start()
            self._set_up_logins()
            hostname, tls = flags.hostname or socket.gethostname(), self._guard.tls
            if tls is not None and tls.choose_host(advertised_ip, hostname) != advertised_ip:
                advertised_ip = None
            server = rpc.new_server(LoginFirst(self._logins.identify))
            stack.push_async_callback(server.stop, 0.2)
            health = Health(agent_pb2.DESCRIPTOR.services_by_name["AgentFiles"])
            health.add_to(server, self._guard)
            stack.push_async_callback(health.stop)
            self.port = rpc.bind(server, flags.ip, flags.port, tls)
            info = pb.AgentInfo(
                hostname=hostname,
                ip=advertised_ip,
                port=flags.advertise_port or self.port,
                resources=self._resources.to_proto(),
                attributes=attributes,
                domain=domain,
            )
            await self._wire(stack, server, detector, info)
            self._clean_up = stack.pop_all()
        log.info(
            "agent up",
            ip=flags.ip,
            port=self.port,
            http_port=info.http_port,
            offers=self._resources,
            version=VERSION,
        )

    def _detect_resources(self) -> None:
        flags = self.flags
        self._devices = DeviceManager(flags, enforced="cgroups" in flags.isolation)
        counts = self._devices.detect(self._checkpoint.read)
        self._resources = offered(flags.resources, self.work_dir, flags.default_role, counts)
        self._devices.check(self._resources)
        warn_of_ephemeral_ports(self._resources)

    async def _open_checkpoint(self) -> Checkpoint | None:
        """Open the checkpoint, waiting while the disk is full. Return None if told to exit."""
        self._health.check_space()
        if self._health.disk.is_short:
            self._health.disk.release_reserve()
        async with contextlib.AsyncExitStack() as stack:
            waiting = False
            while not self._keep_tasks:
                try:
                    return Checkpoint(self.work_dir)
                except DiskFull as error:
                    if self._stop_requests:
                        # The tasks cannot be stopped without their records.
                        raise
                    if not waiting:
                        waiting = True
                        log.error("checkpoint cannot be written; the agent waits", error=error)
                        server = waiting_server(error.reason, self._metrics, self._guard)
                        await server.start(self.flags.ip, self.flags.http_port)
                        stack.push_async_callback(server.close)
                await asyncio.wait([self.ended], timeout=WRITE_RETRY_S)
        return None

    def _set_up_logins(self) -> None:
        """Load the executor key and generate the master's token. Needs the work directory lock."""
        flags, guard = self.flags, self._guard
        self._signer = None
        if flags.authenticate_http_executors or flags.jwt_secret_key is not None:
            self._signer = ExecutorSigner(load_key(flags.jwt_secret_key, self.work_dir))
        executors = ExecutorAuth(
            guard,
            self._signer,
            required=bool(flags.authenticate_http_executors),
            allow_tokenless=flags.allow_tokenless_executors,
        )
        # Without a token, ACLs would treat the master as anonymous.
        is_restricted = Realm.OPERATOR in guard.realms or flags.acls is not None
        self._logins = Logins(guard, executors, new_token() if is_restricted else "")

    def _executor_host(self, info: pb.AgentInfo) -> str:
        """Return the host at which executors reach the HTTP API and can verify its certificate."""
        ip, tls = executor_ip(self.flags.ip, self.flags.advertise_ip), self._guard.tls
        return ip if tls is None or tls.current.covers(ip) else info.ip or info.hostname

    async def _wire(
        self,
        stack: contextlib.AsyncExitStack,
        server: grpc.aio.Server,
        detector: Detector,
        info: pb.AgentInfo,
    ) -> None:
        flags = self.flags
        executor_server = ExecutorServer(self.work_dir)
        stack.push_async_callback(executor_server.close)
        metrics = self._metrics
        sandboxes, sandbox_files = self._sandboxes(stack, metrics)
        http = await self._http(stack, sandbox_files, metrics)
        info.http_port = flags.advertise_http_port or http.port
        work_dir = str(self.work_dir)
        http_endpoint = str(Address(self._executor_host(info), http.port))
        settings = self._settings(
            executor_server.endpoint, http_endpoint, _files_url(self._identity.scheme, info)
        )
        core, saved, volumes = self._core(settings, info, metrics)
        sandbox_files.user_of = core.user_of
        shell = self._shell = Shell(
            core, SystemClock(), metrics, self._checkpoint, self, sandboxes, self._health
        )
        stack.callback(shell.close)
        files = FileService(
            work_dir,
            lambda: self._agent_id,
            core.find_task,
            sandboxes.removals,
            sandboxes.cuts,
            self._logins,
        )
        stack.callback(files.close)
        executors = ExecutorStreams(shell)
        fetcher = Fetcher(
            work_dir,
            flags.fetcher_limits(),
            metrics,
            partial(from_leader, detector, self._identity),
        )
        launcher = self._launcher = self._posix_launcher(shell, fetcher)
        link = self._link = MasterLink(
            detector,
            shell,
            _backoff(flags),
            os.urandom(8).hex(),
            identity=self._identity,
            access_token=self._logins.master_token,
            policy=self._policy,
        )
        self._docker = containerizers.docker_launcher(
            dataclasses.asdict(flags), settings, shell, fetcher, metrics
        )
        if self._agent_id:
            launcher.isolator_runner = IsolatorRunner(self._isolators())
        stack.push_async_callback(self._close_launcher, launcher)
        prober = create_prober(stack, core, shell, launcher, self._docker)
        nested = self._nested(shell, launcher)
        shell.wire(link, self._router(launcher), executors, files, prober, nested, volumes)
        docker_saved, others = containerizers.split(
            saved, flags.containerizers, bundle_ids(work_dir), runc=bool(flags.image_providers)
        )
        if self._docker is not None:
            # A recovering agent has other tasks to manage, so it starts even without dockerd.
            await self._docker.start(required=not self._agent_id)
        await launcher.start(others)
        sandboxes.start(core.state.containers)
        await executor_server.start(ExecutorService(executors, self._logins.executors))
        if launcher.images is not None:
            launcher.images.link_sockets(executor_server.endpoint)
        if self._docker is not None and self._agent_id:
            self._docker.recover(self._agent_id, docker_saved)
        shell.accept_executors()
        http.executors.open(executors)
        used = usage_reader(launcher, self._docker)
        startup, images = self._startup_info(), launcher.images.store if launcher.images else None
        serve_operator_api(
            stack, server, core, used, metrics, http, startup, nested=nested, images=images
        )
        self._serve_stdio(server, core, files, launcher)
        await self._start_server(server, core)
        self._started = True
        self._start_health(stack, core, launcher, link, sandboxes)
        self._start_link(stack, link, UsageCollector(core.state, used, SystemClock()))
        listening = Listening(flags.ip, self.port, http.port)
        check = warn_if_unreachable(
            info, listening, detector, self._registered, self._guard.identity
        )
        stack.push_async_callback(_cancel_and_wait, asyncio.create_task(check))

    def _posix_launcher(self, shell: Shell, fetcher: Fetcher) -> Launcher:
        flags, work_dir = self.flags, str(self.work_dir)
        on_loss = OnAgentLoss.WAIT if flags.tasks_on_exit == "keep" else OnAgentLoss.KILL
        launcher = Launcher(work_dir, shell, fetcher, on_loss, flags.recovery_timeout_s)
        launcher.users = Users(switch=flags.switch_user)
        launcher.private_volumes = bool(flags.isolate_users)
        if flags.image_providers:
            launcher.images = ImageRuntime(vars(flags), work_dir, self._metrics)
        return launcher

    def _start_health(
        self,
        stack: contextlib.AsyncExitStack,
        core: AgentCore,
        launcher: Launcher,
        link: MasterLink,
        sandboxes: SandboxManager,
    ) -> None:
        health = self._health

        def changed() -> None:
            link.report_health(health.problems)
            core.on_health(health.reason)
            sandboxes.set_urgent(health.disk.is_short)

        checks = ProcessChecks(launcher, self.work_dir).by_name(self.flags.health_script)
        if self._docker is not None:
            checks["docker"] = self._docker.check
        host = Host(checks, lambda: self._agent_id, launcher.replace_warden, changed)
        self._run_essential(stack, "health monitor", health.run(host))
        assert self._shell is not None
        self._shell.scan_devices = self._devices.scan
        watch = self._devices.watch(self.flags.health_interval_s, self._shell.refresh_devices)
        self._run_essential(stack, "device monitor", watch)

    def _run_essential(
        self, stack: contextlib.AsyncExitStack, name: str, work: Coroutine[None, None, None]
    ) -> None:
        """Run a background task whose failure makes the agent exit."""

        def ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()) is not None:
                self._fail(InternalError(f"{name}: {type(error).__name__}: {error}"))

        task = asyncio.create_task(work)
        task.add_done_callback(ended)
        stack.push_async_callback(_cancel_and_wait, task)

    async def _start_server(self, server: grpc.aio.Server, core: AgentCore) -> None:
        """Add the history service, and start the gRPC server."""
        history = HistoryService(self._history, core.state, self._logins)
        agent_pb2_grpc.add_AgentHistoryServicer_to_server(history, server)
        await server.start()

    def _start_link(
        self, stack: contextlib.AsyncExitStack, link: MasterLink, usage: UsageCollector
    ) -> None:
        """Start connecting to the master and sampling the usage to report to it."""
        self._run_essential(stack, "link to the master", link.run())
        flags = self.flags
        if interval_s := flags.usage_sample_interval_s:
            totals = asyncio.create_task(report_totals(usage, interval_s, link.report_usage))
            stack.push_async_callback(_cancel_and_wait, totals)
        if not flags.network_sample_interval_s:
            return
        addresses = [ip for ip in (flags.advertise_ip, flags.ip) if ip is not None]
        sampler = NetworkSampler(
            flags.network_interface, addresses, flags.network_speed, link.report_network
        )
        sampling = asyncio.create_task(sampler.run(flags.network_sample_interval_s))
        stack.push_async_callback(_cancel_and_wait, sampling)

    def _serve_stdio(
        self, server: grpc.aio.Server, core: AgentCore, files: FileService, launcher: Launcher
    ) -> None:
        agent_pb2_grpc.add_AgentFilesServicer_to_server(files, server)
        writers = [each.stdin for each in (launcher, self._docker) if each is not None]
        stdin = InputService(core.find_task, writers, files.output.expect_echo, self._logins)
        agent_pb2_grpc.add_AgentInputServicer_to_server(stdin, server)

    def _router(self, launcher: Launcher) -> Router:
        credentials = ExecutorCredentials(self.work_dir, self._signer, self._guard.tls)
        return Router(launcher, self._docker, credentials.add_to)

    def _nested(self, shell: Shell, launcher: Launcher) -> NestedContainers:
        allowed = NestedPolicy(self.flags.nested_containers)
        state, end = shell.core.state, shell.kill_requested
        return NestedContainers(state, launcher, end, self._is_docker, allowed)

    def _is_docker(self, container_id: str) -> bool:
        return self._docker is not None and container_id in self._docker

    def _sandboxes(
        self, stack: contextlib.AsyncExitStack, metrics: Metrics
    ) -> tuple[SandboxManager, SandboxFiles]:
        manager = SandboxManager(self.work_dir, self.flags.sandbox_limits(), metrics)
        stack.push_async_callback(manager.close)
        files = SandboxFiles(
            str(self.work_dir),
            lambda: self._agent_id,
            manager.is_live,
            manager.removals,
            manager.cuts,
            metrics,
        )
        manager.on_ended = files.ended
        return manager, files

    async def _http(
        self, stack: contextlib.AsyncExitStack, files: SandboxFiles, metrics: Metrics
    ) -> AgentHttp:
        http = AgentHttp(self.work_dir, files, self.flags, self._logins)
        stack.push_async_callback(http.close)
        hostname = self.flags.hostname or ""
        local = self.flags.ip == LOOPBACK and is_local_agent(hostname)
        await http.serve(hostname if local else self.flags.ip, self.flags.http_port)
        http.count(metrics)
        return http

    def _startup_info(self) -> StartupInfo:
        flags = self.flags
        return StartupInfo(
            mesos_compat.as_texts(flags),
            self._created,
            self._recovery,
            flags.fetcher_cache_size_bytes,
        )

    def _settings(self, executor_endpoint: str, http_endpoint: str, files_url: str) -> Settings:
        flags = self.flags
        return Settings(
            work_dir=str(self.work_dir),
            executor_endpoint=executor_endpoint,
            http_endpoint=http_endpoint,
            files_url=files_url,
            executor_registration_timeout_s=flags.executor_registration_timeout_s,
            executor_shutdown_grace_s=flags.executor_shutdown_grace_period_s,
            max_completed_tasks=flags.max_completed_executors,
            executor_reregistration_timeout_s=flags.executor_reregistration_timeout_s,
            recovery_timeout_s=flags.recovery_timeout_s if flags.tasks_on_exit == "keep" else 0.0,
            boot_id=boot_id(),
            origin=clones.origin_of(self.work_dir),
            provided=isolation.provided(isolation.resolve(flags.isolation))
            | containerizers.provided(flags.containerizers, runc=bool(flags.image_providers)),
            default_executor=command_line(
                flags.fetcher_limits(), str(self.work_dir), switch_user=flags.switch_user
            ),
            python_path=python_path(),
            devices=self._devices.settings,
        )

    def _core(
        self, settings: Settings, info: pb.AgentInfo, metrics: Metrics
    ) -> tuple[AgentCore, list[SavedContainer], VolumeManager]:
        """Restore the core. Return it with the containers to recover and the volume manager."""
        store = VolumeStore(settings.work_dir)
        core = AgentCore(settings, info, self._signer or RandomIds(), store)
        core.state.archive = self._history
        core.on_devices(self._devices.scan())
        saved = self._restore(core, info, store)
        self._history.start(recovered=bool(self._agent_id))
        self._logins.executors.open(core.state)
        eraser = Eraser(store, metrics)
        if store.used:
            # Finish deletions that the previous run left incomplete.
            eraser.erase()
        return core, saved, VolumeManager(VolumeLinks(settings.work_dir), eraser)

    def _restore(
        self, core: AgentCore, info: pb.AgentInfo, store: VolumeStore
    ) -> list[SavedContainer]:
        now = SystemClock().now()
        records = self._checkpoint.read()
        clones.require_no_local_original(self.work_dir, agent_record(records))
        restored = core.restore(records, now)
        clones.require_unmarked(self.work_dir, core.state.agent_id)
        for text in restored.damaged:
            log.error("damaged record", record=text)
        self._recovery.errors = len(restored.damaged)
        for place in store.recover(*core.saved_volumes()):
            log.warning("ignoring path that belongs to no known volume", path=place)
        if restored.info is None:
            return []
        self._agent_id = restored.info.id.value
        same_boot = restored.boot_id == boot_id()
        saved = core.saved_containers() if same_boot else []
        require_compatible(restored.info, info, saved, core.state.reserved)
        if not same_boot:
            core.on_rebooted(now)
        self._recovery.seconds = SystemClock().now().monotonic_s - now.monotonic_s
        log.info("recovered", agent=self._agent_id, containers=len(saved), rebooted=not same_boot)
        return saved

    async def _close_launcher(self, launcher: Launcher) -> None:
        if not self._started and not self._stop_requests and self.flags.tasks_on_exit == "keep":
            self._keep_tasks = True  # a failed start must not kill running tasks
        if self._docker is not None:
            await (self._docker.detach() if self._keep_tasks else self._docker.close())
        if self._keep_tasks:
            await launcher.detach()
            return
        await launcher.close()
        if self._stop_requests:
            # No tasks remain to recover.
            self._discard_identity = True

    def _close_checkpoint(self) -> None:
        """Close the checkpoint, discarding the agent id after a full shutdown."""
        if not self._discard_identity:
            self._checkpoint.close()
            return
        try:
            self._checkpoint.end()
        except CheckpointUnwritable as error:
            log.error(
                "checkpoint cannot be written; the next start reuses the agent id", error=error
            )

    # --- ShellEvents -----------------------------------------------------------------------------

    def registered(self, agent_id: str) -> None:
        if self._announced or not agent_id:
            return
        try:
            if not self._agent_id:
                self._agent_id = agent_id
                made = self._isolators()
                assert self._launcher is not None
                for each in made:
                    each.recover(())
                self._launcher.isolator_runner = IsolatorRunner(made)
                if self._docker is not None:
                    self._docker.recover(agent_id, ())
            self._announced = True
            self._registered.set()
            if self.flags.port_file is not None:
                write_atomically(self.flags.port_file, f"{self.port}\n")
        except MesosPyError as error:
            self._fail(error)
        except OSError as error:
            reason = error.strerror or str(error)
            self._fail(InvalidValue("port-file", str(self.flags.port_file), reason))

    def _isolators(self) -> list[isolation.Isolator]:
        facts = isolation.AgentFacts(
            self._agent_id,
            str(self.work_dir),
            self._resources.plain,
            dataclasses.asdict(self.flags),
        )
        return [factory(facts) for factory in isolation.resolve(self.flags.isolation)]

    def must_exit(self, reason: str, requested: bool) -> None:
        if not requested:
            self._fail(Refused(reason))
        elif not self.ended.done():
            self.ended.set_result(None)

    def shut_down_by_master(self, reason: str) -> None:
        """Exit with an error because the master shut this agent down.

        The id stays in the checkpoint, so that a supervisor's restart does not rejoin the cluster
        as a new agent. That takes an explicit `--recover cleanup`.
        """
        if self._failure is None:
            text = f"the master shut down this agent: {reason}; its tasks have ended"
            self._failure = Refused(f"{text} (run `--recover cleanup` to start as a new agent)")
            log.error("agent must exit", error=self._failure)
        self._keep_tasks = True
        if not self.ended.done():
            self.ended.set_result(None)

    def refused_as_clone(self, reason: str) -> None:
        self._fail(clones.mark(self.work_dir, self._agent_id, reason))

    def _fail(self, error: MesosPyError) -> None:
        """Exit because of a fatal error, which `close` then raises."""
        if self._failure is None:
            log.error("agent must exit", error=error)
            self._failure = error
            self.end()

    # --- Shutdown --------------------------------------------------------------------------------

    def end(self) -> None:
        """Exit, keeping or killing the tasks according to `--tasks-on-exit`."""
        if self.flags.tasks_on_exit == "end" or self._stop_requests:
            self.stop()
            return
        self._keep_tasks = True
        log.info("agent exiting; tasks keep running")
        if not self.ended.done():
            self.ended.set_result(None)

    def stop(self) -> None:
        """Kill all tasks gracefully, then exit. A second call skips the grace period."""
        self._stop_requests += 1
        if self._shell is None:
            if not self.ended.done():
                self.ended.set_result(None)
            return
        log.info("agent stopping", at_once=self._stop_requests > 1)
        self._shell.stop(at_once=self._stop_requests > 1)

    async def close(self) -> None:
        """Unregister after a graceful stop and release all resources. Raise any fatal error."""
        if self._keep_tasks:
            if self._shell is not None:
                self._shell.close()
        elif self._shell is not None and self._link is not None and self._stop_requests == 1:
            await self._shell.all_acknowledged(FINAL_ACK_TIMEOUT_S)
            leaving = agent_pb2.Call.Unregister(message="the agent was stopped")
            last = agent_pb2.Call(type=agent_pb2.Call.UNREGISTER, unregister=leaving)
            await self._link.finish(last, UNREGISTER_TIMEOUT_S)
        if self.flags.port_file is not None and self._announced:
            self.flags.port_file.unlink(missing_ok=True)
        await self._clean_up.aclose()
        if self._failure is not None:
            raise self._failure


async def _cancel_and_wait(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait([task])


def _files_url(scheme: str, info: pb.AgentInfo) -> str:
    """Return the advertised base URL for sandbox files."""
    return f"{scheme}://{Address(info.ip or info.hostname, info.http_port)}/files"


def _backoff(flags: AgentFlags) -> Backoff:
    first_s, cap_s = flags.registration_backoff_s, rpc.LINK_TIMEOUTS.backoff_cap_s
    return Backoff(first_s, max(first_s, cap_s), random.random)


def _advertised_ip(flags: AgentFlags) -> str | None:
    """Return the IP address to advertise, or None to use the hostname.

    Raises InvalidValue for an invalid `--ip` or `--advertise-ip`.
    """
    for name, text in (("ip", flags.ip), ("advertise-ip", flags.advertise_ip)):
        try:
            address = ipaddress.ip_address(text) if text is not None else None
        except ValueError:
            raise InvalidValue(name, text, "is not a valid IP address") from None
        if name == "advertise-ip" and address is not None and address.is_unspecified:
            raise InvalidValue(name, text, "must not be a wildcard address")
    if flags.advertise_ip is not None:
        return flags.advertise_ip
    return None if ipaddress.ip_address(flags.ip).is_unspecified else flags.ip


async def serve(flags: AgentFlags) -> None:
    """Run an agent until SIGTERM, SIGINT or SIGUSR1. Raise MesosPyError on a fatal error."""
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
    loop.add_signal_handler(signal.SIGTERM, daemon.end)
    for number in (signal.SIGINT, signal.SIGUSR1):
        loop.add_signal_handler(number, daemon.stop)
    try:
        await daemon.start()
        await daemon.ended
    finally:
        await daemon.close()
    log.info("agent exited", pid=os.getpid())
