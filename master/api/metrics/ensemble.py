"""Monitor the ZooKeeper servers and the other masters, and report them in logs and metrics.

Masters do the probing because they may be the only hosts that can reach ZooKeeper.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from master.api.metrics.catalog import PREFIX
from mesos_py.base.address import Address, MasterAddress
from mesos_py.election.zookeeper.members import MIN_SAFE_VERSION_TEXT, Member, State, probe_members
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs

log = logs.get("master.ensemble")

type ListCandidates = Callable[[], Awaitable[Sequence[MasterAddress]]]

HELP: Final = {
    "zookeeper_server_info{server,state,version}": "Always 1; the labels give the last probe",
    "zookeeper_server_up{server}": "1 if the ZooKeeper server can serve this master",
    "zookeeper_server_unsafe_version{server}": (
        f"1 if the server is in an ensemble and older than {MIN_SAFE_VERSION_TEXT}"
    ),
    "zookeeper_server_certificate_expiry_seconds{server}": (
        "Unix time at which the ZooKeeper server's certificate or a CA above it expires"
    ),
    "zookeeper_client_certificate_expiry_seconds": (
        "Unix time at which this master's separate identity for ZooKeeper expires"
    ),
    "election_candidate{master,http_port,own}": (
        "1 for a master in the election, and 0 for one that this master has seen leave"
    ),
}
PROBE_INTERVAL_S: Final = 15.0
# The interval for polling the election candidates. The ZooKeeper servers are also probed this often
# while one is down, so that its recovery is noticed soon.
SHORT_INTERVAL_S: Final = 3.0
_TIMEOUT_S: Final = 10.0
_DAY_S: Final = 86400
_WARN_BEFORE_EXPIRY_DAYS: Final = 30


class EnsembleMonitor:
    """One master's view of ZooKeeper and the election. Exports no metrics before `start`."""

    def __init__(self) -> None:
        self._own: Address | None = None
        self._members: dict[str, Member] = {}
        self._client_expires_s = math.inf
        self._present: set[MasterAddress] = set()
        # The masters that have left the election, the earliest first.
        self._absent: list[MasterAddress] = []
        self._sees_election = False
        self._warned_s: dict[tuple[str, str], float] = {}

    def start(
        self,
        stack: contextlib.AsyncExitStack,
        url: ZooKeeperUrl,
        candidates: ListCandidates,
        own: Address | None,
    ) -> None:
        """Poll in the background until `stack` is closed. `own` is this master's address."""
        self._own = own
        self._members = {str(each): Member(str(each)) for each in url.hosts}
        for poll in (lambda: self._poll_members(url), lambda: self._poll_candidates(candidates)):
            task = asyncio.create_task(_repeat(poll))
            stack.push_async_callback(asyncio.wait, [task])
            stack.callback(task.cancel)

    async def _poll_members(self, url: ZooKeeperUrl) -> float:
        # If the ZooKeeper URL names a client certificate (?identity=), monitor its expiry here.
        # Otherwise the master uses its own certificate, which `Guard` already monitors.
        if url.identity_dir and url.identity and (tls := url.identity.tls()):
            self._client_expires_s = tls.expires_s
            self._warn_of_expiry(url.identity_dir, tls.expires_s, time.time())
        members = await probe_members(url, _TIMEOUT_S)
        self.record_members(members, time.time())
        return PROBE_INTERVAL_S if all(each.serves for each in members) else SHORT_INTERVAL_S

    async def _poll_candidates(self, candidates: ListCandidates) -> float:
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                self.record_candidates(await candidates())
        except TimeoutError, MesosPyError:
            # Stop exporting the candidates. A stale list would contradict the metrics of masters
            # that can still reach ZooKeeper.
            self._sees_election = False
        return SHORT_INTERVAL_S

    def record_members(self, members: Sequence[Member], now_s: float) -> None:
        """Store the ZooKeeper probe results. Log state changes, and repeat warnings daily."""
        for each in members:
            before = self._members.get(each.address, Member(each.address))
            self._members[each.address] = each
            server_log = log.bind(server=each.address, state=each.state.value)
            if (each.state, bool(each.detail)) != (before.state, bool(before.detail)):
                if each.serves:
                    server_log.info("zookeeper server is serving", version=each.version)
                else:
                    server_log.warning("zookeeper server failed its check", why=each.detail)
            if each.can_lose_writes and self._is_due("version", each.address, now_s):
                server_log.warning(
                    "this zookeeper version can lose committed writes",
                    version=each.version,
                    upgrade_to=MIN_SAFE_VERSION_TEXT,
                )
            if each.expires_s is not None:
                self._warn_of_expiry(each.address, each.expires_s, now_s)

    def record_candidates(self, candidates: Sequence[MasterAddress]) -> None:
        """Record which masters are in the election, and which have left it.

        A new address is assumed to replace the master that has been absent longest, which is then
        forgotten.
        """
        present = set(candidates)
        newcomers = present.difference(self._present, self._absent)
        left = sorted(self._present - present)
        for each in left:
            log.warning("a master left the election", master=str(each))
        absent = [each for each in (*self._absent, *left) if each not in present]
        self._present, self._absent = present, absent[len(newcomers) :]
        self._sees_election = True

    def _warn_of_expiry(self, owner: str, expires_s: float, now_s: float) -> None:
        days = (expires_s - now_s) / _DAY_S
        if days < _WARN_BEFORE_EXPIRY_DAYS and self._is_due("certificate", owner, now_s):
            log.warning("a zookeeper certificate expires soon", of=owner, days_left=round(days, 1))

    def _is_due(self, topic: str, subject: str, now_s: float) -> bool:
        if abs(now_s - self._warned_s.get((topic, subject), -math.inf)) < _DAY_S:
            return False
        self._warned_s[topic, subject] = now_s
        return True

    def families(self) -> list[Metric]:
        """Collect the latest results, without waiting for ZooKeeper."""
        found = [_gauge(key, text) for key, text in HELP.items()]
        info, up, unsafe, server_expiry, client_expiry, candidate = found
        for name, member in self._members.items():
            info.add_metric([name, member.state.value, member.version], 1)
            if member.state is not State.UNKNOWN:
                up.add_metric([name], member.serves)
            if member.version:
                unsafe.add_metric([name], member.can_lose_writes)
            if member.expires_s is not None:
                server_expiry.add_metric([name], member.expires_s)
        if math.isfinite(self._client_expires_s):
            client_expiry.add_metric([], self._client_expires_s)
        for each in sorted([*self._present, *self._absent]) if self._sees_election else ():
            http_port = each.http.port if each.http else 0
            labels = [str(each), str(http_port), str(each == self._own).lower()]
            candidate.add_metric(labels, each in self._present)
        return list(found)


async def _repeat(poll: Callable[[], Awaitable[float]]) -> None:
    """Call `poll` forever. Each call returns the number of seconds to sleep before the next."""
    while True:
        try:
            pause_s = await poll()
        except Exception:
            log.exception("checking zookeeper failed")
            pause_s = PROBE_INTERVAL_S
        await asyncio.sleep(pause_s)


def _gauge(key: str, text: str) -> GaugeMetricFamily:
    name, _, labels = key.removesuffix("}").partition("{")
    return GaugeMetricFamily(PREFIX + name, text, labels=labels.split(",") if labels else [])
