"""Checks of the agent's flags, and the settings that follow from them."""

from __future__ import annotations

import ipaddress
import random
import sys

from agent.api.http.flags import executor_ip
from agent.checkpoint import clones
from agent.checkpoint.store import boot_id
from agent.containers import containerizers
from agent.core.state.agent_state import Settings
from agent.daemon.foundation import Foundation
from agent.default_executor.program import command_line, python_path
from agent.flags import AgentFlags
from agent.health.processes import check_script
from agent.isolation import base as isolation
from agent.usage.network import check_interface
from mesos_py.base.address import Address
from mesos_py.election import Backoff
from mesos_py.errors import InvalidValue
from mesos_py.transport import rpc
from mesos_py.v1 import types_pb2 as pb


def check_flags(flags: AgentFlags) -> None:
    """Raise InvalidValue for isolators, containerizers or paths that this host cannot use."""
    isolation.resolve(flags.isolation)
    if flags.enforce_container_disk_quota and "disk" not in flags.isolation:
        reason = "requires --isolation disk"
        raise InvalidValue("enforce-container-disk-quota", "true", reason)
    containerizers.check(flags.containerizers)
    check_interface(flags.network_interface)
    if flags.health_script is not None:
        check_script(flags.health_script)


def advertised_ip(flags: AgentFlags) -> str | None:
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


def registration_backoff(flags: AgentFlags) -> Backoff:
    """Return the delays between attempts to register."""
    first_s, cap_s = flags.registration_backoff_s, rpc.LINK_TIMEOUTS.backoff_cap_s
    return Backoff(first_s, max(first_s, cap_s), random.random)


def core_settings(
    base: Foundation, info: pb.AgentInfo, executor_endpoint: str, http_port: int
) -> Settings:
    """Return the core's settings. `http_port` is the bound port, not the advertised one."""
    flags, work_dir = base.flags, str(base.work_dir)
    return Settings(
        work_dir=work_dir,
        executor_endpoint=executor_endpoint,
        http_endpoint=str(Address(_executor_host(base, info), http_port)),
        files_url=_files_url(base.identity.scheme, info),
        executor_registration_timeout_s=flags.executor_registration_timeout_s,
        executor_shutdown_grace_s=flags.executor_shutdown_grace_period_s,
        max_completed_tasks=flags.max_completed_executors,
        executor_reregistration_timeout_s=flags.executor_reregistration_timeout_s,
        recovery_timeout_s=flags.recovery_timeout_s if flags.tasks_on_exit == "keep" else 0.0,
        boot_id=boot_id(),
        origin=clones.origin_of(base.work_dir),
        provided=isolation.provided(isolation.resolve(flags.isolation))
        | containerizers.provided(flags.containerizers, runc=bool(flags.image_providers)),
        default_executor=command_line(
            flags.fetcher_limits(), work_dir, switch_user=flags.switch_user
        ),
        python_path=python_path(),
        python=sys.executable,
        devices=base.devices.settings,
    )


def _executor_host(base: Foundation, info: pb.AgentInfo) -> str:
    """Return the host at which executors reach the HTTP API and can verify its certificate."""
    ip, tls = executor_ip(base.flags.ip, base.flags.advertise_ip), base.guard.tls
    return ip if tls is None or tls.current.covers(ip) else info.ip or info.hostname


def _files_url(scheme: str, info: pb.AgentInfo) -> str:
    """Return the advertised base URL for sandbox files."""
    return f"{scheme}://{Address(info.ip or info.hostname, info.http_port)}/files"
