"""The `cgroups` isolator, which runs each container lifecycle step across all controllers.

A container has the same cgroup path in every hierarchy. When it exits, its remaining processes are
killed, its OOM kill count is checked, and its cgroups are removed.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from agent.isolation.base import (
    NOTHING,
    AgentFacts,
    Container,
    Isolator,
    Limitation,
    Preparation,
    Recovered,
    Usage,
)
from agent.isolation.cgroups import layout as places
from agent.isolation.cgroups.controller import Controller
from agent.isolation.cgroups.cpu import Cpu
from agent.isolation.cgroups.cpuacct import CpuAccounting
from agent.isolation.cgroups.cpuset import LABEL as CORES_LABEL
from agent.isolation.cgroups.cpuset import Cpuset, requested_cores
from agent.isolation.cgroups.devices import Devices
from agent.isolation.cgroups.files import (
    MOUNTINFO,
    PROCS,
    SELF_CGROUP,
    CgroupError,
    Group,
    is_dying,
)
from agent.isolation.cgroups.freezer import Freezer
from agent.isolation.cgroups.io import FLAG, MAX_LABEL, WEIGHT_LABEL, Io, parse_limits
from agent.isolation.cgroups.memory import Memory
from agent.isolation.cgroups.oom import OomWatch
from agent.isolation.cgroups.options import Options, check_name
from agent.isolation.cgroups.pids import Pids
from agent.isolation.cgroups.teardown import CgroupKiller, remove
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.resources import Resources
from mesos_py.telemetry import logs

log = logs.get("agent.isolation.cgroups")

CONTROLLERS: Final[dict[str, type[Controller]]] = {
    each.name: each for each in (Cpu, CpuAccounting, Memory, Pids, Cpuset, Io, Freezer, Devices)
}
# Task label -> the controller without which the launch fails.
_BY_LABEL: Final = {CORES_LABEL: "cpuset", WEIGHT_LABEL: "io", MAX_LABEL: "io"}
# Delays between reads of the kill counter after an OOM notification.
RECHECK_DELAYS_S: Final = (0.005, 0.02, 0.1, 0.5, 2.0, 10.0)
# A container that is still running this long after its OOM victims exited has survived.
SETTLE_S: Final = 0.5


def join_file(hierarchy: places.Hierarchy, group: Group) -> str:
    """Return the file that a new process writes to in order to join the cgroup.

    On v1 this is `tasks`, which suffices for a single thread. `cgroup.procs` takes a global lock
    against fork and exit, which costs 5 to 15 ms.
    """
    return group.file("tasks" if hierarchy.version == 1 else PROCS)


def create_controllers(layout: places.Layout, options: Options) -> list[Controller]:
    """Create the agent's cgroups, and return their controllers. Raises MesosPyError."""
    layout.make()
    found = [CONTROLLERS[name](each, options) for name, each in layout.hierarchies.items()]
    if not all(each.counts_oom_kills() for each in found if isinstance(each, Memory)):
        text = "this kernel does not count OOM kills (cgroup v1 needs Linux 4.13)"
        raise InvalidValue("isolation", "cgroups", text)
    return found


@dataclass
class _OomState:
    """OOM tracking state of one container."""

    pid: int = 0
    exceeded: Callable[[Limitation], None] | None = None
    # Numbers of OOM kills reported and observed.
    reported: int = 0
    seen: int = 0
    # Whether a victim was still exiting at the last check.
    dying: bool = False
    # Checks since the last notification that found no new kill.
    empty_checks: int = 0
    ended: bool = False
    lock: threading.Lock = field(default_factory=threading.Lock)


class CgroupIsolator(Isolator):
    """Limits and measures CPU, memory, process count and disk I/O with cgroups."""

    def __init__(self, facts: AgentFacts, *, layout: places.Layout | None = None) -> None:
        super().__init__(facts)
        options = Options.of(facts.flags, facts.work_dir)
        parse_limits(options.io_max, FLAG)
        if layout is None:
            options = replace(options, affinity=frozenset(os.sched_getaffinity(0)))
        self.layout = layout or places.find(
            options,
            facts.agent_id,
            MOUNTINFO.read_text(),
            SELF_CGROUP.read_text(),
            privileged=os.geteuid() == 0,
        )
        self.controllers = create_controllers(self.layout, options)
        self._memory = next(each for each in self.controllers if isinstance(each, Memory))
        self.killer = CgroupKiller(self.layout.kill.version)
        self._is_dying = is_dying
        self._watch = OomWatch(self._check_oom)
        self._states: dict[str, _OomState] = {}
        # Recovered containers that an agent without this isolator started. They keep running
        # without limits, because their memory cannot be charged to a new cgroup.
        self._unlimited: set[str] = set()
        # Limitations that killed containers while the agent was down.
        self._offline_limitations: dict[str, Limitation] = {}
        log.info(
            "control groups",
            v1=",".join(n for n, p in self.layout.hierarchies.items() if p.version == 1) or "none",
            v2=",".join(n for n, p in self.layout.hierarchies.items() if p.version == 2) or "none",
            agent_group=self._memory.hierarchy.agent.path,
        )

    def close(self) -> None:
        self._watch.close()
        self.layout.remove()

    def recover(self, containers: Sequence[Recovered]) -> None:
        for each in containers:
            self._states[each.container_id] = _OomState(pid=each.pid)
            if not self._memory.group(each.container_id).exists():
                log.warning("container has no cgroups, so no limits", container=each.container_id)
                self._unlimited.add(each.container_id)
                continue
            for controller in self.controllers:
                controller.recover(each.container_id, each.resources)
        for container_id in sorted(self.layout.containers() - self._states.keys()):
            log.warning("killing orphaned container", container=container_id)
            try:
                limitation = self.end(container_id)
                self.cleanup(container_id)
                if limitation is not None:
                    self._offline_limitations[container_id] = limitation
            except MesosPyError as error:
                # A stuck container must not block agent start-up.
                log.error(
                    "failed to remove orphaned container", container=container_id, error=error
                )

    # --- Container lifecycle ---------------------------------------------------------------------

    def prepare(self, container: Container) -> Preparation:
        check_name("container_id", container.container_id)
        self._check_labels(container)
        self._states[container.container_id] = _OomState()
        entries = [
            join_file(each.hierarchy, self._create(each, container)) for each in self.controllers
        ]
        kill = self.layout.kill.agent.child(container.container_id)
        kill.make()
        entries.append(join_file(self.layout.kill, kill))
        return Preparation(enter=tuple(dict.fromkeys(entries)))

    def _create(self, controller: Controller, container: Container) -> Group:
        try:
            return controller.prepare(container)
        except CgroupError as error:
            if not error.gone or error.what != "create":
                raise
        self.layout.restore_pruned()
        return controller.prepare(container)

    def join(self, container_id: str, pid: int) -> Preparation:
        if container_id in self._unlimited:
            return NOTHING
        entries = [join_file(each.hierarchy, each.group(container_id)) for each in self.controllers]
        kill = self.layout.kill
        entries.append(join_file(kill, kill.agent.child(container_id)))
        return Preparation(enter=tuple(dict.fromkeys(entries)))

    def _check_labels(self, container: Container) -> None:
        names = {each.name for each in self.controllers}
        for label, name in _BY_LABEL.items():
            if label not in container.labels or name in names:
                continue
            if label != CORES_LABEL or requested_cores(container.labels, container.resources):
                text = f"this agent's kernel has no {name} controller"
                raise InvalidValue(f"labels.{label}", container.labels[label], text)

    def isolate(self, container_id: str, pid: int) -> None:
        self._states[container_id].pid = pid

    def update(self, container_id: str, resources: Resources) -> None:
        if container_id in self._unlimited:
            return
        for each in self.controllers:
            each.update(container_id, resources)

    def usage(self, container_id: str) -> Usage:
        found: dict[str, float] = {}
        for each in self.controllers:
            found.update(each.usage(container_id))
        return found

    def final_usage(self, container_id: str) -> Usage:
        """Return an exited container's CPU time, memory peak and OOM kills."""
        found: dict[str, float] = {}
        for each in self.controllers:
            found.update(each.final_usage(container_id))
        return found

    def watch(self, container_id: str, exceeded: Callable[[Limitation], None]) -> None:
        self._states[container_id].exceeded = exceeded
        try:
            notice = self._memory.oom_events(container_id)
        except CgroupError as error:
            if not error.gone:
                raise
            return  # the container has already exited
        self._watch.add(container_id, notice)
        if self._memory.kills(container_id):
            self._watch.check_soon(container_id)  # the kill preceded the watch

    def end(self, container_id: str) -> Limitation | None:
        state = self._states.get(container_id) or _OomState()
        with state.lock:
            state.ended = True
        left = self.killer.end(self.layout.kill.agent.child(container_id))
        if left:
            log.info(
                "killed processes that left their container's session",
                count=left,
                container=container_id,
            )
        kills = self._memory.kills(container_id) or 0
        if kills <= state.reported:
            return self._offline_limitations.get(container_id)
        return self._memory.limitation(container_id, kills - state.reported, fatal=True)

    def cleanup(self, container_id: str) -> None:
        self._watch.remove(container_id)
        for hierarchy in self.layout.distinct:
            remove(hierarchy.agent.child(container_id))
        for each in self.controllers:
            each.forget(container_id)
        self._states.pop(container_id, None)
        self._unlimited.discard(container_id)
        self._offline_limitations.pop(container_id, None)

    # ---- Out of memory ------------------------------------------------------------------

    def _check_oom(self, container_id: str, woken: bool) -> float | None:
        """Check for OOM kills. Return the seconds until the next check, or None to wait."""
        state = self._states.get(container_id)
        if state is None:
            return None
        with state.lock:
            kills = self._memory.kills(container_id)
            if kills is None or state.ended or state.exceeded is None:
                return None
            if kills <= state.reported:
                state.empty_checks = 1 if woken else state.empty_checks + 1
                return (
                    RECHECK_DELAYS_S[state.empty_checks - 1]
                    if state.empty_checks <= len(RECHECK_DELAYS_S)
                    else None
                )
            state.empty_checks = 0
            threads = self.killer.threads(self.layout.kill.agent.child(container_id))
            new_kills, state.seen = kills > state.seen, kills
            before, state.dying = state.dying, any(self._is_dying(each) for each in threads)
            if new_kills or before or state.dying or state.pid not in threads:
                # If the main process is a victim, `end` reports the kill as fatal.
                return SETTLE_S
            more, state.reported = kills - state.reported, kills
            limitation = self._memory.limitation(container_id, more, fatal=False)
        log.warning("out of memory", container=container_id, message=limitation.message)
        state.exceeded(limitation)
        return None
