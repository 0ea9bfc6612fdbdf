"""Keep the kernel's table in step with the users who run tasks, and with their servers.

Tasks share the host's loopback interface, so on its own the kernel lets any account connect to a
task's notebook or debugger. From a user's first task on, all of that user's loopback servers accept
only the same user and root. Each second, the agent then exempts the servers that it finds outside
the tasks. In this order, a task's server is never open, not even for a moment.

Root's servers are mostly the host's own, so they stay open until the agent finds them in a task.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import hashlib
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from agent.core.state.agent_state import AgentState
from agent.loopback.servers import Servers
from agent.os_level.users import CAP_NET_ADMIN, has_capability
from mesos_py.security.own_account import trusted_uids
from mesos_py.telemetry import logs

if TYPE_CHECKING:
    from agent.loopback.rules import Table

log = logs.get("agent.loopback")

POLL_S: Final = 1.0
# An empty file in the work directory, which exists while the table may exist.
_MARKER: Final = "private-loopback"
_SYN_COOKIES: Final = Path("/proc/sys/net/ipv4/tcp_syncookies")
_OPEN: Final = "every account can connect to the servers that tasks bind to loopback addresses"


class PrivateLoopback:
    """Makes the loopback servers of this agent's tasks private, if `wanted` and possible.

    Attributes:
        warden_pid: Returns the process ID of the warden.
    """

    def __init__(self, state: AgentState, *, wanted: bool) -> None:
        self._state = state
        self._work_dir = Path(state.settings.work_dir)
        self._is_on = wanted and has_capability(CAP_NET_ADMIN)
        if wanted and not self._is_on and os.geteuid() == 0:
            log.warning(_OPEN, why="the agent lacks the capability CAP_NET_ADMIN")
        self.warden_pid: Callable[[], int] = lambda: 0
        # The lock covers the attributes that follow, and the table.
        self._lock = threading.Lock()
        self._servers = Servers(state.info.hostname)
        self._users: set[int] = set()
        self._applied: Table | None = None
        self._problem = ""

    @property
    def is_enforced(self) -> bool:
        """Whether the servers are private, as far as the agent knows."""
        return self._is_on and not self._problem

    def recover(self) -> None:
        """Take over the table of the previous run, for the tasks that still run. Blocks."""
        if not (self._is_on and self._state.containers):
            remove_table(self._work_dir)
        for each in list(self._state.containers.values()):
            with contextlib.suppress(OSError):
                self._users.add(self._work_dir.joinpath(*each.sandbox).lstat().st_uid)
        self._users.discard(0)

    def protect(self, uid: int) -> None:
        """Make a user's servers private, before the user's first task starts. Blocks."""
        with self._lock:
            if self._is_on and uid and uid not in self._users:
                self._users.add(uid)
                self._update()

    async def run(self) -> None:
        """Follow the servers, and restore the table if a firewall deletes it, until cancelled."""
        while self._is_on:
            if self._users or self._state.containers or self._applied:
                await asyncio.to_thread(self._poll)
            await asyncio.sleep(POLL_S)

    def close(self, *, keep_tasks: bool) -> None:
        """Remove the table, unless tasks keep running. Blocks."""
        with self._lock:
            self._is_on = False
            if not (keep_tasks and self._state.containers):
                remove_table(self._work_dir)

    def _poll(self) -> None:
        with self._lock:
            if self._is_on:
                self._update()

    def _update(self) -> None:
        try:
            self._program()
        except OSError as error:
            if str(error) != self._problem:
                log.warning(_OPEN, why=error)
            self._problem = str(error)
        else:
            self._problem = ""

    def _program(self) -> None:
        mains = {each.pid for each in list(self._state.containers.values()) if each.pid}
        inside, outside = self._servers.survey({os.getpid(), self.warden_pid()} - {0}, mains)
        marker = self._work_dir / _MARKER
        if not (self._users or inside or self._applied or marker.exists()):
            return
        # pyroute2 is slow to import, and many agents never need it.
        from agent.isolation.network import nat
        from agent.loopback import rules

        exempt = frozenset(each for each in outside if each.uid in self._users)
        wanted = rules.Table(
            frozenset(self._users), frozenset(inside), exempt, frozenset(trusted_uids())
        )
        name = _table_name(self._work_dir)
        if wanted == self._applied:
            with contextlib.suppress(OSError):
                nat.send("check the table", rules.probe(name))
                return
        with contextlib.suppress(FileNotFoundError):
            if _SYN_COOKIES.read_text().strip() == "2":
                # The table could not tell whose server answers, and would block them all.
                raise OSError(errno.ENOTSUP, "net.ipv4.tcp_syncookies is 2")
        with contextlib.suppress(OSError):  # A full disk must not leave the servers open.
            marker.touch()
        nat.send(f"create the nftables table {name}", rules.replace(name, wanted))
        self._applied = wanted


def remove_table(work_dir: Path) -> None:
    """Remove the table of the agent with this work directory. Blocks, and logs failures."""
    if not (marker := work_dir / _MARKER).exists():
        return
    from agent.isolation.network import nat
    from agent.loopback import rules

    try:
        nat.send("remove the table", rules.drop(_table_name(work_dir)))
        marker.unlink()
    except OSError as error:
        log.warning("cannot remove the rules for loopback servers", error=error)


def _table_name(work_dir: Path) -> str:
    return "mesos-py-loopback/" + hashlib.sha256(bytes(work_dir.resolve())).hexdigest()[:12]
