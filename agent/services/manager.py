"""Keep this host's forwarding in step with the services that the master lists."""

from __future__ import annotations

import asyncio
import contextlib
import copy
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Address
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from agent.core.state.agent_state import AgentState
from agent.os_level.users import CAP_NET_ADMIN, has_capability
from agent.services.lookups import Lookups
from agent.services.names import Names
from agent.services.proxy import Proxy
from mesos_py.model.service_addresses import KERNEL, PROXY
from mesos_py.telemetry import logs
from mesos_py.v1.services_pb2 import Service, Update

if TYPE_CHECKING:
    from agent.services.kernel import Kernel

log = logs.get("agent.services")

# How often to repair a deleted table, and to retry what has failed.
REPAIR_S: Final = 2.0
# Empty files in the work directory, which exist while tasks may depend on that way of forwarding.
_MARKERS: Final = {KERNEL: "forwards-in-kernel", PROXY: "forwards-in-proxy"}


class Services:
    """Serves the addresses of services on this host. Must be used on the event loop.

    Attributes:
        mode: KERNEL, PROXY, or "" if the agent does not serve the addresses.
    """

    def __init__(self, state: AgentState, flag: str) -> None:
        self.mode = _choose_mode(state, flag)
        self.names = Names(state)
        self._work_dir = Path(state.settings.work_dir)
        self._services: dict[str, Service] = {}
        self._cluster_id = ""
        # Why the services at these IP addresses cannot be reached from here.
        self._problems: dict[str, str] = {}
        self._changed = asyncio.Event()
        # `_next` is set once the updates that have arrived but are not being applied are in effect.
        # `_latest` is the same for all updates so far.
        self._next, self._latest = asyncio.Event(), asyncio.Event()
        self._latest.set()
        self._proxy, self._lookups = Proxy(), Lookups()
        # Only this thread uses the attributes that follow.
        self._thread = ThreadPoolExecutor(1, "services")
        self._kernel: Kernel | None = None
        self._applied: tuple[str, dict[str, Service], dict[str, IPv4Address]] | None = None

    def on_update(self, update: Update) -> None:
        """Accept a SERVICES event."""
        listed = {each.ip: copy.deepcopy(each) for each in update.services}
        merged = listed if update.complete else self._services | listed
        self._services = {ip: each for ip, each in merged.items() if each.name}
        self._cluster_id, self._latest = update.cluster_id, self._next
        self._changed.set()

    async def for_templates(self) -> dict[str, Any]:
        """Wait until the updates so far are in effect, and return what `endpoint()` must know."""
        await self._latest.wait()
        return {"forwarding": self.mode, "unserved": self._problems}

    async def run(self) -> None:
        """Apply the updates until cancelled. Before the first, earlier kernel rules stay in use."""
        if self.mode != KERNEL:
            await asyncio.to_thread(remove_rules, self._work_dir)
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(REPAIR_S if self._services else None):
                    await self._changed.wait()
            self._changed.clear()
            applied, self._next = self._next, asyncio.Event()
            problems = await self._apply(self._services)
            for reason in set(problems.values()).difference(self._problems.values()):
                log.error("cannot forward the address of a service", why=reason)
            self._problems = problems
            applied.set()
            try:
                await self.names.write()
            except OSError as error:
                log.warning("cannot update the /etc/hosts of a container", error=error)

    async def close(self, *, keep_rules: bool) -> None:
        """Stop the proxy, and remove the kernel's rules unless tasks keep running."""
        self._lookups.close()
        await self._proxy.close()
        if not keep_rules:
            await asyncio.wrap_future(self._thread.submit(remove_rules, self._work_dir))
        self._thread.shutdown(wait=False)

    async def _apply(self, services: dict[str, Service]) -> dict[str, str]:
        self.names.assign(services.values() if self.mode == KERNEL else ())
        used = {
            ip: {each.host: each.agent_ip for port in service.ports for each in port.instances}
            for ip, service in services.items()
        }
        hosts = await self._lookups.resolve({k: v for e in used.values() for k, v in e.items()})
        if self.mode == PROXY:
            if services:
                _mark(self._work_dir, PROXY)
            return self._proxy.apply(services, hosts)
        try:
            work = self._thread.submit(self._program, self._cluster_id, services, hosts)
            await asyncio.wrap_future(work)
        except OSError as error:
            if (self._work_dir / _MARKERS[KERNEL]).exists():
                # Tasks may have the kernel's addresses already, so keep trying.
                return dict.fromkeys(services, str(error))
            log.warning("nftables is unusable, so a proxy forwards service addresses", error=error)
            self.mode = PROXY
            return await self._apply(services)
        lost = {
            ip: min(names) for ip, names in used.items() if names and hosts.keys().isdisjoint(names)
        }
        return {ip: f"host {name!r} has no IPv4 address" for ip, name in lost.items()}

    def _program(
        self, cluster_id: str, services: dict[str, Service], hosts: dict[str, IPv4Address]
    ) -> None:
        before, self._applied = self._applied, None
        if not services:
            remove_rules(self._work_dir)
            return
        kernel = self._kernel = self._kernel or _kernel(self._work_dir)
        if before is None or before[0] != cluster_id or not kernel.is_intact():
            before = None
            kernel.join(cluster_id)
            _mark(self._work_dir, KERNEL)
        if before != (cluster_id, services, hosts):
            kernel.apply(services, hosts)
        self._applied = cluster_id, services, hosts


def _choose_mode(state: AgentState, flag: str) -> str:
    """Return the mode that the flag asks for, unless running tasks need the earlier mode."""
    is_allowed = flag == "auto" and has_capability(CAP_NET_ADMIN)
    wanted = "" if flag == "off" else KERNEL if is_allowed else PROXY
    for mode, name in _MARKERS.items():
        if mode != wanted and (marker := Path(state.settings.work_dir, name)).exists():
            if state.containers:
                text = "--service-forwarding takes effect at the next start without tasks"
                log.warning(text, value=flag, until_then=mode)
                return mode
            if mode == PROXY:
                marker.unlink()
    return wanted


def _mark(work_dir: Path, mode: str) -> None:
    with contextlib.suppress(OSError):  # A full disk must not stop the forwarding.
        (work_dir / _MARKERS[mode]).touch(exist_ok=False)


def remove_rules(work_dir: Path) -> None:
    """Remove the kernel rules of the agent with this work directory. Blocks, and logs failures."""
    try:
        if (marker := work_dir / _MARKERS[KERNEL]).exists():
            _kernel(work_dir).leave()
            marker.unlink()
    except OSError as error:
        log.warning("cannot remove the forwarding of service addresses", error=error)


def _kernel(work_dir: Path) -> Kernel:
    # pyroute2 is slow to import, and a cluster without services does not need it.
    from agent.services.kernel import Kernel

    return Kernel(work_dir)
