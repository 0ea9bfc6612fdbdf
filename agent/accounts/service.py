"""Serve logins on a Unix socket, for as long as the policy has login hosts.

A login host serves every process of an account. Other agents serve only the account's tasks.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import os
import socket
import struct
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from agent.accounts import database, work
from agent.core.state.agent_state import AgentState
from mesos_py.base.address import Address
from mesos_py.errors import Forbidden, InvalidValue, MasterUnreachable, MesosPyError, Unavailable
from mesos_py.security.joining import client as masters_client
from mesos_py.security.logins import client, vouching
from mesos_py.security.logins.admission import Admission
from mesos_py.security.logins.names import account_of
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.security.tls import certificates
from mesos_py.telemetry import logs

log = logs.get("agent.logins")

_CHECK_S: Final = 60.0
_READ_S: Final = 10.0
_TIMEOUT_S: Final = 40.0
_MAX_WAITING_PER_USER: Final = 256
_THREADS: Final = 4
_CREDENTIALS: Final = struct.Struct("iII")


class LoginService:
    """The logins of one agent. `masters` returns the HTTP addresses of the masters."""

    def __init__(
        self,
        path: Path,
        keeper: PolicyKeeper,
        masters: Callable[[], Sequence[Address]],
        state: AgentState,
        *,
        has_cgroups: bool,
    ) -> None:
        assert keeper.guard.tls is not None
        self._path = path
        self._keeper = keeper
        self._tls = keeper.guard.tls
        self._masters = masters
        self._state = state
        self._has_cgroups = has_cgroups
        self._leader: Address | None = None
        self._server: asyncio.Server | None = None
        # A slow directory server must not occupy the threads that launch tasks.
        self._threads = ThreadPoolExecutor(_THREADS, "logins")
        # Each user ID has one request in progress, so that no user can keep the others waiting.
        self._turns: dict[int, asyncio.Lock] = collections.defaultdict(asyncio.Lock)
        self._waiting: collections.Counter[int] = collections.Counter()

    @property
    def _admission(self) -> Admission:
        return self._keeper.guard.policy.authorizer.admission

    @property
    def _host(self) -> str | None:
        """This agent's name, if it is a login host."""
        return self._admission.host_of(certificates.common_name(self._tls.current.chain[0]))

    async def run(self) -> None:
        """Follow the policy, and report changes of accounts to the leader, until cancelled."""
        changed = asyncio.Event()
        self._keeper.guard.on_acls_changed(changed.set)
        changed.set()
        try:
            while True:
                try:
                    await self._update(changed)
                except (MesosPyError, OSError) as error:
                    log.warning("cannot serve logins or report accounts", error=error)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min(_CHECK_S, self._admission.lifetime_s / 4)):
                        await changed.wait()
        finally:
            # The socket's file stays, so that commands keep using their logins during a restart.
            if self._server is not None:
                self._server.close()
            self._threads.shutdown(wait=False, cancel_futures=True)

    async def _update(self, changed: asyncio.Event) -> None:
        is_changed = changed.is_set()
        changed.clear()
        if not self._admission.hosts:
            if self._server is not None:
                self._server.close()
                self._server = None
                self._path.unlink(missing_ok=True)
            return
        if self._server is None:
            # `start_unix_server` would remove the file when the agent stops.
            self._server = await asyncio.start_server(self._serve, sock=self._bind(), backlog=1024)
        elif is_changed:
            # Clients renew after this time changes, and so learn a new default role.
            os.utime(self._path)
        if (host := self._host) is not None:
            await asyncio.wrap_future(self._threads.submit(self._report_changes, host))

    def _bind(self) -> socket.socket:
        """Create the socket, and replace the file of an earlier run atomically."""
        self._path.parent.mkdir(0o755, exist_ok=True)
        (new := self._path.with_suffix(".new")).unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX) as listening:
            listening.bind(str(new))
            listening.listen()
            new.chmod(0o666)
            new.replace(self._path)
            return listening.dup()

    def _report_changes(self, host: str) -> None:
        for report in database.report_changes(
            host, self._keeper.revision.accounts, self._admission
        ):
            self._send(vouching.PATH, report.encode())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        peer = writer.get_extra_info("socket")
        packed = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        pid, uid, _ = _CREDENTIALS.unpack(packed)
        self._waiting[uid] += 1
        with contextlib.closing(writer):
            try:
                answer = await self._answer(pid, uid, reader)
            except OSError as error:
                answer = {"unavailable": str(error) or "the request timed out"}
            except Unavailable as error:
                answer = {"unavailable": error.message}
            except MesosPyError as error:
                self._keeper.guard.reject(f"uid {uid}", error.message)
                answer = {"refused": error.message}
            finally:
                self._waiting[uid] -= 1
            writer.write(client.encode_answer(answer))

    async def _answer(self, pid: int, uid: int, reader: asyncio.StreamReader) -> object:
        if self._waiting[uid] > _MAX_WAITING_PER_USER:
            raise Unavailable(f"{_MAX_WAITING_PER_USER} of your logins are already waiting")
        key = b""
        async with asyncio.timeout(_READ_S):
            while len(key) <= client.MAX_KEY_BYTES and (more := await reader.read(1024)):
                key += more
        if not 0 < len(key) <= client.MAX_KEY_BYTES:
            raise InvalidValue("key", len(key), f"must be 1 to {client.MAX_KEY_BYTES} bytes")
        pem = key.decode(errors="replace")
        if self._host is not None:
            log_in = partial(self._log_in, uid, pem)
        else:
            # Copy the owners here, because other threads must not read the agent's state.
            containers = self._state.containers.items()
            owners = {name: each.framework.info.principal for name, each in containers}
            log_in = partial(self._log_in_task, pid, uid, pem, self._state.agent_id, owners)
        async with asyncio.timeout(_TIMEOUT_S), self._turns[uid]:
            return await asyncio.wrap_future(self._threads.submit(log_in))

    def _log_in(self, uid: int, key: str) -> object:
        return self._send(vouching.PATH, database.report_login(uid, key, self._admission).encode())

    def _log_in_task(
        self, pid: int, uid: int, key: str, agent_id: str, owners: Mapping[str, str]
    ) -> object:
        owner = work.owner_of(pid, owners, has_cgroups=self._has_cgroups)
        if owner is None:
            hosts = " or ".join(self._admission.hosts[:5])
            raise Forbidden(
                "it is not a login host, so mesos-py works here only inside your shells and "
                f"tasks; use {hosts}, or name one in `mesos-py login HOST`"
            )
        if (account := account_of(owner)) is None:
            raise Forbidden(
                f"this task belongs to the issued identity {owner!r}, not to a Unix account; "
                "set MESOS_PY_IDENTITY to a directory with that identity"
            )
        if not database.is_user(uid, account):
            raise Forbidden(f"this task belongs to {owner}, so only the user {account} can log in")
        return self._send(vouching.WORK_PATH, vouching.WorkRequest(account, agent_id, key).encode())

    def _send(self, path: str, body: bytes) -> object:
        context, failures = self._tls.current.client_context, []
        # Start with the last leader, because a master whose host is down costs a whole timeout.
        for master in sorted(self._masters(), key=lambda each: each != self._leader):
            try:
                answer = masters_client.post([master], context, path, body, dict)
            except MasterUnreachable as error:
                failures.append(error.message)
            else:
                self._leader = master
                return answer
        raise MasterUnreachable("; ".join(failures))
