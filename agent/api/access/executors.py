"""Authenticate executors by their tokens."""

from __future__ import annotations

import hmac
from collections.abc import Mapping
from pathlib import Path
from typing import NoReturn

from aiohttp import web

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import ExecutorKey
from agent.core.state.records import Executor
from agent.executor_key import ExecutorSigner
from mesos_py.errors import Unauthenticated
from mesos_py.security.caller import Caller, Login
from mesos_py.security.guard import Guard, transport_uid
from mesos_py.telemetry import logs

log = logs.get("agent.executors")


class ExecutorAuth:
    """Decides who may call the executor API. Without a `signer`, anyone may.

    Args:
        required: Whether executors must present their tokens.
        allow_tokenless: Also accept local TCP connections of the executor's Unix user.
        trust_owner: With `allow_tokenless`, let the agent's owner and root call as any executor.
    """

    def __init__(
        self,
        guard: Guard,
        signer: ExecutorSigner | None = None,
        *,
        required: bool = False,
        allow_tokenless: bool = False,
        trust_owner: bool = False,
    ) -> None:
        self._guard = guard
        self._signer = signer
        self._required = required
        self._allow_tokenless = allow_tokenless
        self._trust_owner = trust_owner
        self._work_dir = ""
        self._containers: Mapping[str, Executor] = {}
        self._executors: Mapping[ExecutorKey, Executor] = {}
        # The containers of executors that were started without a token from the current key.
        self._exempt: set[str] = set()

    def open(self, state: AgentState) -> None:
        """Start accepting the executors in `state`, once it has been restored."""
        self._work_dir = state.settings.work_dir
        self._containers, self._executors = state.containers, state.executors
        if self._signer is None or not self._required:
            return
        for container_id, each in state.containers.items():
            if each.custom and not self._signer.generated(container_id):
                self._exempt.add(container_id)
                log.warning(
                    "executor predates the executor key and needs no token until it exits",
                    framework=each.key[0],
                    executor=each.key[1],
                )

    def bearer(self, token: str) -> Executor | None:
        """Return the running executor to which `token` was issued, if any."""
        executor = self._containers.get(token.rpartition(".")[0])
        if self._signer is None or executor is None or not executor.custom:
            return None
        expected = self._signer.token(*executor.key, executor.container_id)
        return executor if hmac.compare_digest(token, expected) else None

    @property
    def required(self) -> bool:
        """Whether executors must present their tokens."""
        return self._required

    def precheck(self, token: str, peer: str, uid: int | None = None) -> bool:
        """Authenticate an executor's request as far as possible before its body is read.

        Returns True if the peer has credentials or none are required. Returns False if the peer has
        none but may be an executor that is exempt from tokens. Otherwise, raises Unauthenticated.
        """
        if not self._required or uid is not None or self.bearer(token) is not None:
            return True
        self._exempt = {each for each in self._exempt if each in self._containers}
        if not self._exempt:
            self._reject(token, peer)
        return False

    def local_uid(self, request: web.Request, token: str) -> int | None:
        """Return the Unix user that sent a request, if that may stand in for a token."""
        if token or not (self._required and self._allow_tokenless):
            return None
        return transport_uid(request.transport)

    def require(self, key: ExecutorKey, token: str, peer: str, uid: int | None = None) -> None:
        """Raise Unauthenticated or Forbidden unless the caller is the executor `key`."""
        if not self._required or (self._trust_owner and not self._guard.is_stranger(uid)):
            return
        executor, bearer = self._executors.get(key), self.bearer(token)
        if bearer is not None and bearer is not executor:
            caller = Caller(self._guard.policy, Login("/".join(bearer.key), "executor-token"), peer)
            raise caller.denied("the executor API", "/".join(key), "own executor only")
        if executor is None or not (
            bearer is executor
            or executor.container_id in self._exempt
            or (uid is not None and uid == self._uid_of(executor))
        ):
            self._reject(token, peer)

    def _uid_of(self, executor: Executor) -> int | None:
        if executor.default:
            # It runs as the agent's user, not as the owner of its sandbox.
            return None
        try:
            return Path(self._work_dir, *executor.sandbox).lstat().st_uid
        except OSError:
            return None

    def _reject(self, token: str, peer: str) -> NoReturn:
        reason = (
            "Authorization: is not the token of a running executor"
            if token
            else "Authorization: is missing; send MESOS_EXECUTOR_AUTHENTICATION_TOKEN as a bearer "
            "token, or see --allow-tokenless-executors"
        )
        self._guard.reject(peer, reason)
        raise Unauthenticated(reason)
