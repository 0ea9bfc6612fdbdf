"""Tracking of which processes belong to each container, and of when all have exited.

Each container's main process leads its own session and process group. This process is a subreaper,
so orphaned descendants become its children. A container is therefore empty when none of those
children belongs to it, and no scan of all processes is needed.

Each task of the default executor leads a process group in the executor's session. This lets the
warden find the tasks, regardless of their environment, when the executor is killed.

The warden imports this module, so it may only depend on other small modules.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Callable, Collection, Iterator
from typing import Final, NamedTuple

from mesos_py.base.consumption import UNMEASURED, Consumption
from mesos_py.base.procfs import ZOMBIE, all_pids, read_file, stat_fields

# Identifies processes that have left their container's session or process group.
MARKER: Final = b"MESOS_CONTAINER_ID="
# OOM killer adjustment of this process; -1000 exempts it.
OOM_SCORE: Final = "/proc/self/oom_score_adj"
# Retry interval for a process whose container cannot be identified yet, followed by the timeouts
# for one that is in exec or exiting, and for one with an empty environment.
IDENTIFY_RETRY_S: Final = 0.002
_IDENTIFY_TIMEOUT_S: Final = 2.0
_NO_ENVIRONMENT_S: Final = 0.1
# The interval at which spared orphans are examined again.
SPARED_RETRY_S: Final = 0.02

# Takes the pids of an exited container's orphans, and returns those to kill now.
type ChooseVictims = Callable[[Collection[int]], Collection[int]]


def reset_oom_score(score_file: str) -> None:
    """Reset a negative oom_score_adj to 0, so that tasks do not inherit it. Raises OSError."""
    with open(score_file) as score:  # noqa: PTH123
        spared = int(score.read()) < 0
    if spared:
        with open(score_file, "w") as score:  # noqa: PTH123
            score.write("0")


class Exited(NamedTuple):
    """A container with no processes left. `status` is None if it was reaped elsewhere."""

    container_id: str
    status: int | None
    # What the reaped processes used. Not measured by a `shared` tracker.
    used: Consumption = UNMEASURED


class _Group:
    """The processes of one container."""

    __slots__ = (
        *("container_id", "has_ended", "heir", "in_grace", "is_spared", "orphans", "pid", "status"),
        *("choose_victims", "is_killed", "used"),
    )

    def __init__(self, container_id: str, pid: int) -> None:
        self.container_id = container_id
        self.pid = pid
        self.has_ended = False
        self.status: int | None = None
        # Adopted descendants that have not been reaped.
        self.orphans: set[int] = set()
        # After SIGTERM, remaining processes may run until SIGKILL is requested.
        self.in_grace = False
        # Whether `spare` was called. If so, this module does not send SIGTERM to new orphans during
        # the grace period, because the caller signals the processes itself.
        self.is_spared = False
        # The id of another container that adopts this container's orphans, or "".
        self.heir = ""
        self.choose_victims: ChooseVictims = list
        # Whether SIGKILL was requested, after which no orphan is spared.
        self.is_killed = False
        self.used = UNMEASURED


class Processes:
    """Process tracker for all containers. Call `reap` after each SIGCHLD. Not thread-safe."""

    def __init__(
        self,
        *,
        shared: bool = False,
        marker: bytes = MARKER,
        others: Callable[[int], bool] | None = None,
        sparing: Callable[[str], ChooseVictims] = lambda _: list,
    ) -> None:
        """Create the tracker.

        Args:
            shared: Whether this process has unrelated children that must not be reaped.
            marker: The environment variable that holds the container id, including "=".
            others: With `shared`, returns whether other code may be waiting for a pid. All
                remaining children are reaped, so call `reap` again when the answer changes. If
                None, only tracked children are reaped.
            sparing: Gets the id of a container whose main process has exited, and returns the
                function that decides when its orphans are killed.
        """
        self._shared = shared
        self._others = others
        self._sparing = sparing
        self._marker = marker
        self._groups: dict[str, _Group] = {}
        # Unreaped main processes and known orphans.
        self._owner: dict[int, _Group] = {}
        # Groups whose main process has exited.
        self._exiting: dict[str, _Group] = {}
        # Children whose container is not yet known -> deadline for identifying them.
        self._unidentified: dict[int, float] = {}
        # Children that could not be identified before their deadline.
        self._unrelated: set[int] = set()
        self._has_spared = False

    def __len__(self) -> int:
        return len(self._groups)

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._groups

    @property
    def rescan_s(self) -> float | None:
        """The delay after which `reap` must be called even without SIGCHLD, or None."""
        if self._unidentified:
            return IDENTIFY_RETRY_S
        return SPARED_RETRY_S if self._has_spared else None

    def running(self) -> list[tuple[str, int]]:
        """Return (container id, main pid) for each container that still has processes."""
        return [(group.container_id, group.pid) for group in self._groups.values()]

    def add(self, container_id: str, pid: int) -> None:
        """Track a container. `pid` must be our child and lead its own session or process group."""
        group = _Group(container_id, pid)
        self._groups[container_id] = group
        self._owner[pid] = group

    def pid_of(self, container_id: str) -> int:
        """Return the pid of a tracked container's main process."""
        return self._groups[container_id].pid

    def pass_orphans(self, container_id: str, heir_id: str) -> None:
        """Let a container's orphans live as long as the container `heir_id`."""
        if (group := self._groups.get(container_id)) is not None:
            group.heir = heir_id

    def leader_alive(self, container_id: str) -> bool:
        """Return whether the container's main process is unreaped, so its pid is still valid."""
        group = self._groups.get(container_id)
        return group is not None and not group.has_ended

    def signal(self, container_id: str, number: int, *, spare: bool = True) -> None:
        """Signal all processes of a container. Unknown containers are ignored.

        With `spare`, processes that outlive the main process may run until SIGKILL is sent.
        """
        group = self._groups.get(container_id)
        if group is None:
            return
        group.is_killed |= number == signal.SIGKILL
        group.in_grace = spare and number != signal.SIGKILL
        if not group.has_ended:
            # The leader is unreaped, so the group id cannot have been reused.
            _kill_group(group.pid, number)
        else:
            self._signal_orphans(group, number)

    def spare(self, container_id: str) -> None:
        """Start a container's grace period without sending a signal.

        If the main process then exits, the container's other processes keep running until SIGKILL
        is requested.
        """
        if (group := self._groups.get(container_id)) is not None:
            group.in_grace = group.is_spared = True

    def reap(self) -> list[Exited]:
        """Reap exited children and return the containers that are now empty."""
        self._collect()
        # An adopted child may already be a zombie, which sends no further SIGCHLD.
        while self._exiting and self._adopt():
            self._collect()
        if not self._exiting:
            self._unidentified.clear()
        ended: list[Exited] = []
        self._has_spared = False
        for group in list(self._exiting.values()):
            if group.orphans:
                if not group.in_grace:
                    self._kill_leftovers(group)
            elif not self._unidentified:
                del self._exiting[group.container_id]
                if self._groups.get(group.container_id) is group:
                    del self._groups[group.container_id]
                ended.append(Exited(group.container_id, group.status, group.used))
        return ended

    def kill_all(self) -> None:
        """Kill every descendant and wait until all are gone."""
        for group in self._groups.values():
            if not group.has_ended:
                _kill_group(group.pid, signal.SIGKILL)
        while True:
            # Each exit can reparent more descendants to us.
            for pid in children():
                _kill(pid, signal.SIGKILL)
            try:
                os.waitpid(-1, 0)
            except ChildProcessError:
                return

    def _kill_leftovers(self, group: _Group) -> None:
        victims = group.orphans if group.is_killed else group.choose_victims(group.orphans)
        if len(victims) == len(group.orphans):
            self._signal_orphans(group, signal.SIGKILL)
            return
        self._has_spared = True
        for pid in victims:
            _kill(pid, signal.SIGKILL)

    def _collect(self) -> None:
        for pid, status in self._wait():
            group = self._owner.pop(pid, None)
            if group is None:
                continue
            if pid == group.pid:
                group.has_ended, group.status = True, status
                group.choose_victims = self._sparing(group.container_id)
                self._exiting[group.container_id] = group
            else:
                group.orphans.discard(pid)

    def _wait(self) -> Iterator[tuple[int, int | None]]:
        if self._shared:
            for pid in list(self._owner):
                try:
                    found, status = os.waitpid(pid, os.WNOHANG)
                except ChildProcessError:
                    yield pid, None
                else:
                    if found:
                        yield pid, status
            yield from self._wait_for_orphans()
            return
        while (exited := _peek_exited()) is not None:
            # An orphan may exit before it is adopted. Its session is readable until it is reaped.
            group = self._owner.get(exited) or self._group_by_session(exited)
            _, status, usage = os.wait4(exited, 0)
            if group is not None:
                used = Consumption(usage.ru_maxrss * 1024, usage.ru_utime, usage.ru_stime)
                group.used = group.used.plus(used)
            yield exited, status

    def _group_by_session(self, pid: int) -> _Group | None:
        try:
            leader = os.getsid(pid)
        except OSError:
            return None
        exiting = (group for group in self._exiting.values() if group.pid == leader)
        return self._owner.get(leader) or next(exiting, None)

    def _wait_for_orphans(self) -> Iterator[tuple[int, int]]:
        if self._others is None:
            return
        while (pid := _peek_exited()) is not None:
            if self._others(pid):
                break
            yield from _try_reap(pid)
        else:
            return
        # waitid keeps returning that unrelated zombie, so check each child instead.
        for pid in children():
            if not self._others(pid):
                yield from _try_reap(pid)

    def _adopt(self) -> bool:
        """Assign untracked children to their containers. Return whether any was assigned."""
        unknown = {pid for pid in children() if pid not in self._owner}
        self._unrelated &= unknown
        before, self._unidentified = self._unidentified, {}
        found = False
        now_s = time.monotonic()
        by_pid = {group.pid: group for group in self._groups.values()} if unknown else {}
        for pid in unknown - self._unrelated:
            try:
                group = by_pid.get(os.getsid(pid)) or by_pid.get(os.getpgid(pid))
            except ProcessLookupError:
                continue
            if group is None and (marked := container_of(pid, self._marker)) is not None:
                # The id of a nested container starts with the id of its task's container.
                group = self._groups.get(marked) or self._groups.get(marked.partition("..")[0])
            elif group is None:
                if now_s > before.get(pid, now_s):
                    self._unrelated.add(pid)
                else:
                    until_s = now_s + _identify_timeout_s(pid)
                    self._unidentified[pid] = min(until_s, before.get(pid, until_s))
            if group is not None:
                group = self._owner[pid] = self._groups.get(group.heir, group)
                group.orphans.add(pid)
                found = True
                if group.in_grace and not group.is_spared:
                    _terminate_if_detached(pid, group.pid)
        return found

    def _signal_orphans(self, group: _Group, number: int) -> None:
        # Orphans are our unreaped children, so their pids and group ids cannot have been reused.
        for pid in group.orphans:
            with contextlib.suppress(ProcessLookupError):
                if os.getpgid(pid) == group.pid:
                    _kill_group(group.pid, number)
                    break
        for pid in group.orphans:
            # If the orphan leads a session, kill its whole process group. Its children may be in
            # another PID namespace, and would then not be reparented to this process when the
            # orphan dies.
            if number == signal.SIGKILL and leads_session(pid):
                _kill_group(pid, number)
            _kill(pid, number)


def _terminate_if_detached(pid: int, pgid: int) -> None:
    """Send SIGTERM to a process that left group `pgid` and so missed the group signal."""
    with contextlib.suppress(ProcessLookupError):
        if os.getpgid(pid) != pgid:
            _kill(pid, signal.SIGTERM)


def _kill(pid: int, number: int) -> None:
    # On EPERM the process has changed its user. It stays tracked until it exits.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(pid, number)


def _kill_group(pgid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(pgid, number)


def children() -> list[int]:
    """Return the pids of this process's children, including zombies."""
    found: list[int] = []
    with os.scandir("/proc/self/task") as threads:
        for thread in threads:
            try:
                found.extend(map(int, read_file(f"{thread.path}/children").split()))
            except FileNotFoundError:
                if thread.name == str(os.getpid()):
                    return _children_by_search()  # a kernel without CONFIG_PROC_CHILDREN
    return found


def _peek_exited() -> int | None:
    """Return the pid of an exited child without reaping it, or None."""
    try:
        found = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return None
    return found.si_pid if found is not None else None


def _try_reap(pid: int) -> Iterator[tuple[int, int]]:
    """Reap a child and yield (pid, status), unless it is running or already reaped."""
    with contextlib.suppress(ChildProcessError):
        found, status = os.waitpid(pid, os.WNOHANG)
        if found:
            yield pid, status


def leads_session(pid: int) -> bool:
    """Return whether the process exists and is a session leader."""
    try:
        return os.getsid(pid) == pid
    except ProcessLookupError:
        return False


def _children_by_search() -> list[int]:
    me = os.getpid()
    return [pid for pid in all_pids() if _parent(pid) == me]


def _parent(pid: int) -> int | None:
    fields = stat_fields(pid)
    return int(fields[1]) if len(fields) > 1 else None


def marked_container(pid: int | str) -> str:
    """Return the container id in a process's initial environment, or "" if there is none."""
    return container_of(pid) or ""


def container_of(pid: int | str, marker: bytes = MARKER) -> str | None:
    """Return a process's container id, "" if it has none, or None if that is not known yet.

    /proc shows no environment while a process is exiting or in the middle of an exec.
    """
    try:
        environment = read_file(f"/proc/{pid}/environ")
    except ProcessLookupError, FileNotFoundError:
        return None
    except OSError:
        return ""  # another user's process
    if not environment:
        return None
    for variable in environment.split(b"\0"):
        if variable.startswith(marker):
            return variable.removeprefix(marker).decode("utf-8", "replace")
    return ""


def _identify_timeout_s(pid: int | str) -> float:
    """Return how long to keep retrying a process whose environment appears empty."""
    fields = stat_fields(pid)
    if len(fields) <= 48 or fields[0] == ZOMBIE:
        return 0  # its children are already reparented, so one more pass finds them
    # env_start == env_end (proc_pid_stat(5)): the environment is empty or not yet copied.
    return _NO_ENVIRONMENT_S if fields[47] == fields[48] != b"0" else _IDENTIFY_TIMEOUT_S
