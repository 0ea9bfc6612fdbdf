"""The first phase of start-up: credentials, the work directory and the host's resources."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass
from pathlib import Path

from agent import security
from agent.api.access.executors import ExecutorAuth
from agent.api.access.logins import Logins
from agent.checkpoint.history.store import AgentHistory
from agent.checkpoint.store import Checkpoint
from agent.daemon import floor
from agent.daemon.confinement import ceilings
from agent.daemon.recovery import open_checkpoint
from agent.daemon.shutdown import Shutdown
from agent.devices.manager import DeviceManager
from agent.executor_key import ExecutorSigner, load_key
from agent.flags import AgentFlags
from agent.health.disk import Disk
from agent.health.monitor import HealthMonitor
from agent.resources import offered, warn_of_ephemeral_ports
from agent.sandboxes.privacy import hide_ids
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.election import Detector, parse_master
from mesos_py.resources import Resources, agent_flag
from mesos_py.security.guard import Guard, Realm
from mesos_py.security.identity import Identity
from mesos_py.security.known_masters import KnownMasters
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.security.tokens import new_token
from mesos_py.telemetry.metrics import Metrics


@dataclass(frozen=True)
class Foundation:
    """The basic state and services that the agent sets up before it binds a port."""

    flags: AgentFlags
    work_dir: Path
    metrics: Metrics
    guard: Guard
    identity: Identity
    detector: Detector
    masters: KnownMasters
    health: HealthMonitor
    checkpoint: Checkpoint
    history: AgentHistory
    devices: DeviceManager
    resources: Resources
    policy: PolicyKeeper
    signer: ExecutorSigner | None
    logins: Logins


async def acquire(
    stack: contextlib.AsyncExitStack, flags: AgentFlags, metrics: Metrics, shutdown: Shutdown
) -> Foundation | None:
    """Lock and open the work directory, and detect the agent's resources.

    Cleanup callbacks are registered on `stack`. Returns None if the agent was told to exit while it
    waited for disk space.
    """
    work_dir = flags.work_dir.absolute()
    masters = KnownMasters(work_dir, flags.master)
    if (renewal := security.renewal_of(flags, masters)) is not None:
        await asyncio.to_thread(renewal.renew_if_unusable)
    guard = security.make_guard(flags)
    stack.callback(guard.close)
    identity = security.identity_of(flags, guard)
    # Only an agent that joined with a token follows the cluster's list of masters.
    location = masters.location() if flags.renew_from else flags.master
    detector = parse_master(
        location, session_timeout_s=flags.zk_session_timeout_s, identity=identity
    )
    stack.push_async_callback(detector.close)
    stack.callback(DirectoryLock(work_dir).release)
    await asyncio.to_thread(floor.require_supported_warden, work_dir)
    health = HealthMonitor(Disk(work_dir, flags), flags, metrics)
    if (checkpoint := await open_checkpoint(flags, health, metrics, guard, shutdown)) is None:
        return None
    stack.callback(shutdown.close_checkpoint, checkpoint)
    history = AgentHistory(work_dir, flags.history_max_size_bytes)
    stack.push_async_callback(history.close)
    runs_images = bool(flags.image_providers) or "docker" in flags.containerizers
    devices = DeviceManager(flags, enforced="cgroups" in flags.isolation, runs_images=runs_images)
    await devices.open(work_dir, flags.health_timeout_s)
    stack.push_async_callback(devices.monitor.child.close)
    _, declared = agent_flag.parse(flags.resources, flags.default_role)
    counts = devices.detect(checkpoint.read, declared.plain.scalar("gpus"))
    most = ceilings(flags, checkpoint.read)
    resources = offered(flags.resources, work_dir, flags.default_role, counts, most)
    devices.check(resources)
    warn_of_ephemeral_ports(resources)
    if flags.isolate_users:
        await asyncio.to_thread(hide_ids, str(work_dir))
    policy = PolicyKeeper(guard, work_dir)
    guard.start()
    if renewal is not None:
        stack.callback(asyncio.create_task(renewal.run(guard)).cancel)
    signer = None
    if flags.authenticate_http_executors or guard.is_owner_only or flags.jwt_secret_key is not None:
        # `load_key` may create the key file, so it must run after the work directory is locked.
        signer = ExecutorSigner(load_key(flags.jwt_secret_key, work_dir))
    return Foundation(
        flags=flags,
        work_dir=work_dir,
        metrics=metrics,
        guard=guard,
        identity=identity,
        detector=detector,
        masters=masters,
        health=health,
        checkpoint=checkpoint,
        history=history,
        devices=devices,
        resources=resources,
        policy=policy,
        signer=signer,
        logins=_logins(flags, guard, signer),
    )


def _logins(flags: AgentFlags, guard: Guard, signer: ExecutorSigner | None) -> Logins:
    """Set up executor authentication, and generate the token for the master's calls."""
    # Executors may run as other accounts, so an agent for one account identifies them either way.
    by_default = guard.is_owner_only and not flags.authenticate_http_executors
    executors = ExecutorAuth(
        guard,
        signer,
        required=by_default or bool(flags.authenticate_http_executors),
        allow_tokenless=by_default or flags.allow_tokenless_executors,
        trust_owner=by_default,
    )
    # Without a token, ACLs would treat the master as anonymous.
    is_restricted = Realm.OPERATOR in guard.realms or flags.acls is not None
    return Logins(guard, executors, new_token() if is_restricted else "")
