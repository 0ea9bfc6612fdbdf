"""The state of CRAM-MD5 (RFC 2195) exchanges with v0 drivers. No I/O.

A driver authenticates from a temporary PID, on behalf of its scheduler's PID.
"""

from __future__ import annotations

import secrets
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

from master.api.libprocess.callbacks import Peer
from mesos_py.errors import InvalidValue, Unauthenticated, Unavailable
from mesos_py.http.libprocess.framing import Pid
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard, Realm

MECHANISM: Final = "CRAM-MD5"
# How long an exchange, an unused login and a run of failures are remembered.
TIMEOUT_S: Final = 60.0
MAX_ENTRIES: Final = 10_000
# After this many failures, an address must wait for TIMEOUT_S.
MAX_FAILURES: Final = 10


class _Expiring[V]:
    """A mapping whose entries last for TIMEOUT_S. If it is full, the oldest one is dropped."""

    def __init__(self) -> None:
        self._entries: dict[Hashable, tuple[float, V]] = {}

    def put(self, key: Hashable, value: V, now_s: float) -> None:
        self.discard(key)
        if len(self._entries) >= MAX_ENTRIES:
            self.discard(next(iter(self._entries)))
        self._entries[key] = (now_s + TIMEOUT_S, value)

    def get(self, key: Hashable, now_s: float) -> V | None:
        entry = self._entries.get(key)
        return entry[1] if entry is not None and now_s < entry[0] else None

    def discard(self, key: Hashable) -> None:
        self._entries.pop(key, None)


@dataclass(slots=True)
class _Exchange:
    scheduler: Pid
    challenge: bytes = b""


class Logins:
    """Exchanges and completed logins. Each is valid only for the address that it came from."""

    def __init__(self, guard: Guard) -> None:
        self._guard = guard
        # Mesos ties drivers to --authenticate-frameworks, but they must not open a way around the
        # login on the HTTP port.
        self.required = not guard.realms.isdisjoint((Realm.FRAMEWORKS, Realm.HTTP_FRAMEWORKS))
        self._exchanges: _Expiring[_Exchange] = _Expiring()
        self._callers: _Expiring[Caller] = _Expiring()
        self._failures: _Expiring[int] = _Expiring()

    def begin(self, peer: Peer, scheduler: Pid, now_s: float) -> None:
        """Start an exchange. Raises Unauthenticated if none can succeed, or Unavailable."""
        if self.required and not self._guard.has_secrets:
            raise self._reject(
                peer,
                "the master has no --credentials file, which CRAM-MD5 needs; certificates and "
                "tokens cannot authenticate v0 schedulers",
            )
        self._check_failures(peer, now_s)
        self._exchanges.put(_key(peer), _Exchange(scheduler), now_s)

    def challenge(self, peer: Peer, mechanism: str, now_s: float) -> bytes:
        """Return a new challenge. Raises InvalidValue."""
        exchange = self._exchanges.get(_key(peer), now_s)
        if exchange is None:
            raise InvalidValue("sender", str(peer.pid), "has no authentication in progress")
        if mechanism != MECHANISM:
            raise InvalidValue("mechanism", mechanism, f"must be {MECHANISM}")
        exchange.challenge = f"<{secrets.randbits(128)}.0@mesos-py>".encode()
        return exchange.challenge

    def verify(self, peer: Peer, response: bytes, now_s: float) -> None:
        """Check a response and end the exchange.

        Raises Unauthenticated for wrong credentials, or InvalidValue or Unavailable.
        """
        exchange = self._exchanges.get(_key(peer), now_s)
        if exchange is None or not exchange.challenge:
            raise InvalidValue("sender", str(peer.pid), "has no unanswered challenge")
        self._exchanges.discard(_key(peer))
        self._check_failures(peer, now_s)
        if not self.required:
            return  # As on the other transports, credentials are then ignored.
        ip = peer.source_ip
        try:
            caller = self._guard.cram_md5_caller(exchange.challenge, response, ip)
        except Unauthenticated:
            self._failures.put(ip, (self._failures.get(ip, now_s) or 0) + 1, now_s)
            raise
        self._callers.put((ip, exchange.scheduler), caller, now_s)

    def caller(self, peer: Peer, now_s: float) -> Caller:
        """Return who a subscribing scheduler is. Raises Unauthenticated."""
        if not self.required:
            return Caller(self._guard.policy, peer=peer.source_ip)
        caller = self._callers.get(_key(peer), now_s)
        if caller is None or not self._guard.is_valid(caller):
            raise self._reject(
                peer,
                "the framework is not authenticated; give its driver a principal and secret from "
                "the master's --credentials file",
            )
        return caller

    def is_complete(self, pid: Pid, source_ip: str, now_s: float) -> bool:
        """Return whether a scheduler has authenticated recently, or authentication is optional."""
        return not self.required or self._callers.get((source_ip, pid), now_s) is not None

    def _check_failures(self, peer: Peer, now_s: float) -> None:
        if (self._failures.get(peer.source_ip, now_s) or 0) >= MAX_FAILURES:
            reason = f"{MAX_FAILURES} logins from this address failed; wait {TIMEOUT_S:g} s"
            self._guard.reject(peer.source_ip, reason)
            raise Unavailable(reason)

    def _reject(self, peer: Peer, reason: str) -> Unauthenticated:
        self._guard.reject(peer.source_ip, reason)
        return Unauthenticated(reason)


def _key(peer: Peer) -> tuple[str, Pid]:
    return peer.source_ip, peer.pid
