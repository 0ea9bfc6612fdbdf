"""The master daemon: component wiring, start-up and shutdown."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import signal
import socket
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from master.api.frontend.flags import count_front_ends
from master.api.http.metrics import http_families
from master.api.http.server import MasterHttpServer
from master.api.libprocess import service as v0
from master.api.libprocess.callbacks import parse_networks
from master.api.metrics.ensemble import EnsembleMonitor
from master.api.metrics.exporter import PREFIX, MasterMetrics
from master.api.metrics.front_ends import front_end_families
from master.api.metrics.protections import protection_families
from master.api.operator.agent_client import AgentChannels
from master.api.runtime import memory
from master.api.runtime.fair_queue import FairQueue
from master.api.server import GrpcServer, LeaderState, OperatorRouter
from master.backup.flags import check_backup_flags
from master.backup.leader import LeaderBackups
from master.backup.metrics import backup_families
from master.backup.rotation import Rotation
from master.backup.service import RegistryService
from master.core.state.cluster import Cluster
from master.flags import MasterFlags, parse_weights
from master.history import store as history_store
from master.history.service import TaskHistory
from master.jobs.child import Child, Spares
from master.leadership import Leadership
from master.position_file import PositionFile
from master.rate_limits import RateLimits, parse_rate_limits
from master.registry.base import Storage
from master.registry.location import Location
from master.registry.memory import MemoryStorage
from master.registry.migrate import MigratedStorage
from master.registry.sqlite import SqliteStorage
from master.relay.flags import stream_limit
from master.relay.service import RelayService
from master.security import console_tls, exposure_of, make_guard
from master.term import ALLOCATORS, Term, TermContext, make_allocator
from master.uploads import pins
from master.uploads.copying import Copier
from master.uploads.service import UploadService
from master.uploads.store import UploadStore
from mesos_py.base import gc_tuning
from mesos_py.base.address import Address
from mesos_py.base.atomic_files import DirectoryLock, write_atomically
from mesos_py.base.clock import SystemClock
from mesos_py.base.state_directories import state_directory
from mesos_py.config import mesos_compat
from mesos_py.election import Contender, Detector, StandaloneContender
from mesos_py.election.zookeeper.layout import CAPABILITIES
from mesos_py.election.zookeeper.security import with_identity
from mesos_py.election.zookeeper.url import ZooKeeperUrl, parse_url
from mesos_py.errors import InvalidValue
from mesos_py.http.server import Limits
from mesos_py.notifications import sending
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard
from mesos_py.security.metrics import security_families
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.security.reloading import Reloadable, json_setting
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import rendered
from mesos_py.transport import rpc
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.backup_pb2_grpc import add_RegistryServiceServicer_to_server
from mesos_py.version import MESOS_VERSION, VERSION

if TYPE_CHECKING:
    from master.api.frontend.pool import FrontEndPool
    from master.issuing import Issuing
    from master.registry.zookeeper import ZooKeeperStorage

log = logs.get("master")


def master_info(master_id: str, hostname: str, ip: str, port: int, grpc_port: int) -> pb.MasterInfo:
    """Build the advertised MasterInfo. As in Mesos, `port` is the HTTP port."""
    address = ipaddress.ip_address(ip)
    return pb.MasterInfo(
        id=master_id,
        # As Mesos writes it: the bytes in network order, read as a little-endian number.
        ip=int.from_bytes(address.packed, "little") if address.version == 4 else 0,
        port=port,
        pid=f"master@{Address(ip, port)}",
        hostname=hostname,
        version=MESOS_VERSION,
        address=pb.Address(hostname=hostname, ip=ip, port=port),
        capabilities=[pb.MasterInfo.Capability(type=each) for each in CAPABILITIES],
        grpc_port=grpc_port,
    )


def _run_in_background(
    stack: contextlib.AsyncExitStack, work: Coroutine[None, None, None]
) -> asyncio.Task[None]:
    """Start an asyncio task that is cancelled and awaited when `stack` closes."""
    task = asyncio.create_task(work)
    stack.push_async_callback(asyncio.wait, [task])
    stack.callback(task.cancel)
    return task


class MasterDaemon:
    """A master process with its servers and its participation in leader election."""

    def __init__(self, flags: MasterFlags, spawn_jobs: Callable[[], Child] = Child) -> None:
        self.flags = flags
        self._spawn_jobs = spawn_jobs
        self.port = self.http_port = 0
        self._running: asyncio.Task[None] | None = None
        self._started_wall_s = 0.0
        self._hostname = flags.hostname or socket.gethostname()
        self.http: MasterHttpServer | None = None
        self._zk: ZooKeeperUrl | None = None
        self._ensemble = EnsembleMonitor()
        self._guard = Guard()
        self._policy = PolicyKeeper(self._guard)
        self._issuing: Issuing | None = None
        self._reset_policy = flags.reset_policy
        self._notifications = ""
        self._rate_limits: Reloadable[RateLimits] | None = None
        # Set if peers must connect by host name, because the certificate does not list the IP.
        self._grpc_host: str | None = None
        self._channels = AgentChannels()
        self._history: TaskHistory | None = None
        self._leader_state = LeaderState()
        self._fair_queue: FairQueue | None = None
        self._front_ends: FrontEndPool | None = None
        self._leadership: Leadership | None = None
        self._leader_changed = asyncio.Event()
        self._rotation: Rotation | None = None
        # This background task finishes only on a fatal error.
        self._registry_watch: asyncio.Task[None] | None = None
        self._zk_storage: ZooKeeperStorage | None = None
        self._clean_up = contextlib.AsyncExitStack()

    async def start(self) -> None:
        """Start the servers and join the election. Without ZooKeeper, wait to become leader.

        Raises PortInUse, Conflict or InvalidValue after releasing everything that it acquired.
        """
        flags = self.flags
        self._check()
        async with contextlib.AsyncExitStack() as stack:
            if flags.work_dir is not None:
                stack.callback(DirectoryLock(flags.work_dir).release)
            self._start_security(stack)
            self._start_history(stack)
            uploads = UploadService(UploadStore(flags.work_dir, flags))
            stack.callback(uploads.close)
            server = GrpcServer(flags.front, self._guard)
            self._fair_queue = server.fair_queue
            self._add_front_ends(server)
            self.port = server.bind(flags.ip, flags.port)
            self._leader_state.own = Address(
                self._grpc_host or self._advertised_ip(), flags.advertise_port or self.port
            )
            # The HTTP port must be known before it is advertised in the election.
            http = await self._serve_http(stack)
            self._started_wall_s = SystemClock().now().wall_s
            leadership = self._leadership = Leadership(
                self._leader_state,
                self._info,
                self._make_contender,
                self._open_storage,
                partial(self._make_term, uploads),
            )
            stats = MasterMetrics(leadership, flags.work_dir)
            advertised = mesos_compat.as_texts(flags)
            state, relay = self._leader_state, self._start_relay(stack, server, http)
            router = OperatorRouter(state, advertised, stats.local, uploads, self._guard, relay)
            server.serve(state, router)
            await self._serve_json_calls(stack, server, router)
            self._start_backups(stack, server, leadership, uploads)
            http.add_operator_routes(advertised, lambda caller: self._render_metrics(stats, caller))
            await self._serve_metrics(stack, stats)
            stack.push_async_callback(server.server.stop, rpc.LINK_TIMEOUTS.grace_s)
            stack.push_async_callback(server.health.stop)
            # Runs before the server stops, so that relayed calls end within its grace period.
            stack.push_async_callback(self._channels.close)
            await server.server.start()
            await self._begin(stack, leadership, uploads)
            assert http.starting is not None
            http.starting.set_result(None)
            _run_in_background(stack, http.console.run())
            self._clean_up = stack.pop_all()
        log.info(
            "master ready", ip=flags.ip, port=self.port, http_port=self.http_port, version=VERSION
        )
        self._write_port_file(flags.http_port_file, self.http_port)
        # Written last, so that its presence signals that everything else is ready.
        self._write_port_file(flags.port_file, self.port)

    def _write_port_file(self, file: Path | None, port: int) -> None:
        if file is not None:
            write_atomically(file, f"{port}\n")
            self._clean_up.callback(file.unlink, missing_ok=True)

    def _check(self) -> None:
        """Validate the flags before anything is started."""
        flags = self.flags
        for name, ip in (("--ip", flags.ip), ("--advertise-ip", flags.advertise_ip)):
            try:
                given = ipaddress.ip_address(ip) if ip is not None else None
            except ValueError:
                raise InvalidValue(name, ip, "is not a valid IP address") from None
            if given is not None and given.is_unspecified and name == "--advertise-ip":
                raise InvalidValue(name, ip, "is not a reachable address")
        if flags.zk is not None:
            self._zk = parse_url(flags.zk, "--zk")
            if ipaddress.ip_address(self._advertised_ip()).is_unspecified:
                reason = "cannot be advertised to peers; set --advertise-ip"
                raise InvalidValue("--ip", flags.ip, reason)
        exposure_of(flags).check(flags.ip)
        parse_networks(flags.v0_callback_networks)
        check_backup_flags(flags)
        count_front_ends(flags, flags.front)
        stream_limit(flags, flags.front)
        make_allocator(flags, parse_weights(flags.weights))
        if flags.usage_half_life_s and flags.allocator not in ALLOCATORS:
            log.warning(
                "--usage-half-life affects shares only if the allocator handles PastUsage",
                allocator=flags.allocator,
            )

    def _start_security(self, stack: contextlib.AsyncExitStack) -> None:
        """Load the certificates and policy, and start watching their files."""
        flags = self.flags
        if flags.issuer_file is not None:
            from master.issuing import Issuing

            self._issuing = Issuing(flags, self._hostname)
            # Renew the certificate at every start, because the key, the issuer or the clock may
            # have changed since the last run.
            self._issuing.renewal.renew()
        guard = self._guard = make_guard(flags)
        stack.callback(guard.close)
        self._policy = PolicyKeeper(guard, flags.work_dir)
        if flags.reset_policy and not self._policy.enabled:
            raise InvalidValue("--reset-policy", "true", "requires --security-dir or --acls")
        self._channels = AgentChannels(guard.identity)
        if self._zk is not None:
            self._zk = with_identity(self._zk, guard.identity)
        if flags.notifications is not None:
            self._notifications = sending.read_checked(flags.notifications)
        if flags.rate_limits is not None:
            self._rate_limits = json_setting("rate-limits", flags.rate_limits, parse_rate_limits)
            guard.watch(self._rate_limits)
        if guard.tls is not None:
            ip, covers = self._advertised_ip(), guard.tls.current.covers
            if self._zk is not None and guard.tls.choose_host(ip, self._hostname) != ip:
                self._grpc_host = self._hostname
            if flags.hostname is None and not covers(self._hostname) and covers(ip):
                # HTTP clients are redirected to the host name.
                self._hostname = ip
        guard.job_login = self._leader_state.job_login
        guard.on_acls_changed(self._acls_changed)
        guard.start()

    def _add_front_ends(self, server: GrpcServer) -> None:
        """Let the server start front-end processes once the cluster is large."""
        flags = self.flags
        if count := count_front_ends(flags, flags.front):
            from master.api.frontend.pool import FrontEndPool

            pool = FrontEndPool(server.server, count, flags.front_end_threshold, flags.log_format)
            self._front_ends = server.server.front_ends = pool

    async def _serve_json_calls(
        self, stack: contextlib.AsyncExitStack, server: GrpcServer, router: OperatorRouter
    ) -> None:
        """Serve JSON calls on the gRPC port, unless grpcio owns that port."""
        if self.flags.front == "lean":
            from master.api.json_calls import JsonCalls

            http = JsonCalls(router, self._guard).server
            await http.prepare()
            stack.push_async_callback(http.close)
            server.server.add_json_calls(http.new_protocol)

    def _start_relay(
        self, stack: contextlib.AsyncExitStack, server: GrpcServer, http: MasterHttpServer
    ) -> RelayService | None:
        """Serve relayed connections on the gRPC port, unless the relay is off."""
        if not (limit := stream_limit(self.flags, self.flags.front)):
            return None
        relay = RelayService(self._guard, limit, http.server.adopt)
        stack.push_async_callback(relay.close)
        server.server.divert(relay.take)
        return relay

    def _start_history(self, stack: contextlib.AsyncExitStack) -> None:
        """Set up the task history unless it is disabled. Raises InvalidValue."""
        flags, defaults = self.flags, MasterFlags()
        size, age_s = flags.history_max_size_bytes, flags.history_max_age_s
        if not size:
            return
        if size < history_store.MIN_BYTES:
            raise InvalidValue("--history-max-size", size, "must be 0 or at least 1MB")
        if flags.work_dir is not None:
            limits = history_store.Limits(size, age_s)
            self._history = TaskHistory(flags.work_dir, limits, self._channels.read_history)
            stack.push_async_callback(self._history.close)
        elif size != defaults.history_max_size_bytes:
            raise InvalidValue("--history-max-size", size, "requires --work-dir")
        elif age_s != defaults.history_max_age_s:
            raise InvalidValue("--history-max-age", age_s, "requires --work-dir")

    def _start_backups(
        self,
        stack: contextlib.AsyncExitStack,
        server: GrpcServer,
        leadership: Leadership,
        uploads: UploadService,
    ) -> None:
        """Start the backup and restore service, periodic backups, and retention of job uploads."""
        flags, copier = self.flags, Copier(uploads, self._guard)
        stack.push_async_callback(copier.close)
        follow = partial(pins.follow, copier=copier, leader_changed=self._leader_changed)
        _run_in_background(stack, follow(uploads, leadership, self._zk, flags.zk_session_timeout_s))
        backups = LeaderBackups(leadership, uploads, copier)
        service = RegistryService(self._leader_state, backups, uploads, self._guard)
        add_RegistryServiceServicer_to_server(service, server.server)
        if flags.backup_dir is not None:
            self._rotation = Rotation(flags.backup_dir, flags, backups)
            _run_in_background(stack, self._rotation.run())

    async def _locate_registry(self) -> None:
        """Handle a change of registry location, if --zk was added or removed since the last run."""
        if self.flags.work_dir is None:
            return
        location = Location(self.flags.work_dir)
        self._leader_state.unused_registry = location.unused
        if self._zk is None:
            location.use_sqlite()
        else:
            from master.registry.zookeeper import open_storage

            opener = partial(open_storage, self._zk, self.flags.zk_session_timeout_s)
            await location.use_zookeeper(self._zk, opener)

    def _acls_changed(self) -> None:
        if self._leadership is not None and self._leadership.term is not None:
            self._leadership.term.acls_changed()

    async def _begin(
        self, stack: contextlib.AsyncExitStack, leadership: Leadership, uploads: UploadService
    ) -> None:
        """Join the election. A standalone master also waits until it leads."""
        timeout_s = self.flags.zk_session_timeout_s
        detector: Detector | None = None
        if self._zk is not None:
            from master import standby_position
            from master.registry.watch import watch
            from master.registry.zookeeper import open_storage
            from mesos_py.election.zookeeper.detector import ZooKeeperDetector

            detector = election = ZooKeeperDetector(self._zk, timeout_s)

            async def find_masters() -> list[Address]:
                return [each.http for each in await election.candidates() if each.http]

            async def find_peers() -> list[Address]:
                return sorted(set(await election.candidates()) - {self._leader_state.own})

            uploads.find_peers = find_peers
            assert self.http is not None
            self.http.console.find_masters = find_masters
            following = asyncio.create_task(self._track_leader(detector))
            stack.callback(following.cancel)
            self._ensemble.start(stack, self._zk, election.candidates, self._leader_state.own)
            if self._policy.enabled:
                from master.standby_policy import follow

                _run_in_background(stack, follow(self._zk, timeout_s, self._policy, leadership))
            if self.flags.work_dir is not None:
                reader, file = open_storage(self._zk, timeout_s), PositionFile(self.flags.work_dir)
                _run_in_background(stack, standby_position.follow(reader, file, leadership))
            storage = open_storage(self._zk, timeout_s)
            watching = watch(storage, leadership, self._current_claim)
            self._registry_watch = asyncio.create_task(watching)
        locating = asyncio.create_task(self._locate_registry())

        async def run() -> None:
            await locating
            await leadership.run()

        running = self._running = asyncio.create_task(run())

        async def stop() -> None:
            locating.cancel()
            await leadership.stop()
            # Close concurrently: if ZooKeeper is down, each one runs into its timeout.
            closing = [running] if detector is None else [running, detector.close()]
            if self._registry_watch is not None:
                self._registry_watch.cancel()
                closing.append(self._registry_watch)
            await asyncio.gather(*closing, return_exceptions=True)

        stack.push_async_callback(stop)
        if self._zk is None:
            led = asyncio.create_task(leadership.has_led.wait())
            try:
                await asyncio.wait({running, led}, return_when=asyncio.FIRST_COMPLETED)
            finally:
                led.cancel()
            if running.done():
                running.result()

    async def _track_leader(self, detector: Detector) -> None:
        """Track the current leader so that clients can be redirected."""
        async for leader in detector.watch():
            self._leader_state.detected = leader
            if leader is not None:
                self._leader_changed.set()
            log.info("leader detected", leader=str(leader) if leader is not None else "none")

    # --- Factories for a leader term -------------------------------------------------------------

    def _advertised_ip(self) -> str:
        return self.flags.advertise_ip or self.flags.ip

    def _info(self, master_id: str) -> pb.MasterInfo:
        grpc_port = self.flags.advertise_port or self.port
        port = self.flags.advertise_http_port or self.http_port
        info = master_info(master_id, self._hostname, self._advertised_ip(), port, grpc_port)
        if self._grpc_host is not None:
            info.grpc_host = self._grpc_host
        return info

    def _make_contender(self) -> Contender:
        if self._zk is None:
            return StandaloneContender()
        # Imported lazily to keep start-up fast.
        from mesos_py.election.zookeeper.contender import ZooKeeperContender

        return ZooKeeperContender(self._zk, self.flags.zk_session_timeout_s)

    def _open_storage(self) -> Storage:
        if self._zk is not None:
            from master.registry.zookeeper import open_storage

            self._zk_storage = open_storage(self._zk, self.flags.zk_session_timeout_s)
            directory = self.flags.work_dir or state_directory(f"master-{self.port}")
            return MigratedStorage(self._zk_storage, directory)
        if self.flags.work_dir is not None:
            return MigratedStorage(SqliteStorage(self.flags.work_dir), self.flags.work_dir)
        return MemoryStorage()

    def _current_claim(self) -> bytes:
        return b"" if self._zk_storage is None else self._zk_storage.own_claim

    def _make_term(self, uploads: UploadService, context: TermContext) -> Term:
        durable = self._zk is not None or self.flags.work_dir is not None
        term = Term(
            self.flags,
            context,
            self._channels,
            self._started_wall_s,
            durable=durable,
            fair_queue=self._fair_queue,
            guard=self._guard,
            rate_limits=self._rate_limits,
            notifications=self._notifications,
            history=self._history,
            announce_masters=self._issuing.announce_masters if self._issuing else None,
            spawn_jobs=self._spawn_jobs,
        )
        term.jobs.list_uploads = uploads.names
        elected = self._zk is not None
        term.operator.security_policy.start(self._policy, reset=self._reset_policy, elected=elected)
        self._reset_policy = False
        return term

    # --- HTTP, metrics and shutdown --------------------------------------------------------------

    async def _serve_http(self, stack: contextlib.AsyncExitStack) -> MasterHttpServer:
        """Start the HTTP server. Raises PortInUse."""
        flags = self.flags
        limits = Limits(
            body_bytes=flags.http_max_body,
            connections=flags.http_max_connections,
            silence_s=flags.http_silence_timeout_s,
        )
        server = MasterHttpServer(
            self._leader_state,
            limits,
            self._guard,
            heartbeat_after_event=flags.http_heartbeat_after_event,
        )
        settings = v0.Settings(
            callback_networks=parse_networks(flags.v0_callback_networks),
            standalone=self._zk is None,
            max_sessions=flags.http_max_connections,
            silence_s=flags.http_silence_timeout_s,
        )
        drivers = v0.DriverApi(self._leader_state, self._guard, settings)
        server.server.receive_messages(drivers.handle, drivers.is_trusted)
        stack.push_async_callback(drivers.close)
        self._serve_certificates(stack, server)
        self.http = server
        server.starting = asyncio.get_running_loop().create_future()
        self.http_port = await server.server.start(flags.ip, flags.http_port)
        stack.push_async_callback(server.server.close)
        if (site := console_tls(flags, self._guard)) is not None:
            server.console.site_port = flags.console_port
            await server.server.add_port(flags.ip, flags.console_port, "console-port", site)
        advertised = flags.advertise_http_port or self.http_port
        self._leader_state.own_http = Address(self._hostname, advertised)
        return server

    def _serve_certificates(self, stack: contextlib.AsyncExitStack, http: MasterHttpServer) -> None:
        """Issue agent certificates and renew this master's own, if --issuer-file is set."""
        if (issuing := self._issuing) is None:
            return
        from master.api.http.certificates import CertificatesApi
        from master.api.http.logins import LoginsApi

        def led_cluster() -> Cluster | None:
            term = self._leadership.term if self._leadership is not None else None
            return None if term is None else term.shell.core.cluster

        issuing.guard = self._guard
        CertificatesApi(http.server, self._policy, issuing.issuer, led_cluster).add_to(http.routes)
        LoginsApi(http.server, self._leader_state, issuing.issuer).add_to(http.routes)
        _run_in_background(stack, issuing.renewal.run(self._guard))

    async def _serve_metrics(self, stack: contextlib.AsyncExitStack, stats: MasterMetrics) -> None:
        """Start the dedicated Prometheus server if a port is set. Raises PortInUse."""
        if self.flags.metrics_port is None:
            return
        from mesos_py.telemetry.prometheus import MetricsServer

        server = MetricsServer.per_caller(
            lambda caller: self._render_metrics(stats, caller), self._guard
        )
        await server.start(self.flags.ip, self.flags.metrics_port)
        stack.push_async_callback(server.close)

    async def _render_metrics(self, stats: MasterMetrics, caller: Caller) -> bytes:
        """Render all metrics in the Prometheus text format."""
        await stats.jobs.refresh(self._leader_state.jobs)
        http = http_families(self.http.server) if self.http is not None else []
        unused = bool(self._leader_state.unused_registry())
        backups = backup_families(PREFIX, self._rotation, unused=unused)
        security = [*security_families(PREFIX, self._guard), *protection_families(self._guard)]
        ensemble = self._ensemble.families()
        servers = [*http, *front_end_families(self._front_ends)]
        return rendered([*stats.families(caller), *servers, *security, *backups, *ensemble])

    async def run_until(self, ended: asyncio.Event) -> None:
        """Run until `ended` is set, propagating any fatal error."""
        assert self._running is not None, "start() was not awaited"
        stop_requested = asyncio.create_task(ended.wait())
        vital = [each for each in (self._running, self._registry_watch) if each is not None]
        await asyncio.wait({stop_requested, *vital}, return_when=asyncio.FIRST_COMPLETED)
        stop_requested.cancel()
        for error in [each.exception() for each in vital if each.done()]:
            if error is not None:
                raise error

    async def stop(self) -> None:
        """Shut down the servers. Peers see their streams close and try to reconnect."""
        await self._clean_up.aclose()


async def serve(flags: MasterFlags) -> None:
    """Run a master until SIGTERM or SIGINT, propagating any fatal error."""
    spares = Spares() if flags.jobs == "on" else None
    daemon = MasterDaemon(flags, spares.take if spares else Child)
    ended = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, ended.set)
    try:
        if await _start_unless_stopped(daemon, ended):
            gc_tuning.settle()
            upkeep = asyncio.create_task(memory.maintain())
            try:
                await daemon.run_until(ended)
            finally:
                upkeep.cancel()
        log.info("master stopping", pid=os.getpid())
    finally:
        await daemon.stop()
        if spares is not None:
            spares.close()


async def _start_unless_stopped(daemon: MasterDaemon, ended: asyncio.Event) -> bool:
    """Start the daemon, or return False if `ended` is set first.

    Start-up waits indefinitely for an unresponsive registry.
    """
    starting = asyncio.create_task(daemon.start())
    stop_requested = asyncio.create_task(ended.wait())
    try:
        await asyncio.wait({starting, stop_requested}, return_when=asyncio.FIRST_COMPLETED)
        if starting.done():
            starting.result()
            return True
        return False
    finally:
        for each in (starting, stop_requested):
            each.cancel()
        await asyncio.gather(starting, stop_requested, return_exceptions=True)
