"""Gather facts about the masters and agents, with read-only calls."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Final

from mesos_py.base.address import Address, MasterAddress
from mesos_py.cli import queue_text
from mesos_py.cli.commands.doctor import network
from mesos_py.cli.commands.doctor.facts import Agent, Cluster, Master, Probe, Unknown
from mesos_py.cli.commands.doctor.probe import DENIED, Prober
from mesos_py.cli.commands.doctor.verdicts import AS_ADMINISTRATOR
from mesos_py.election.parse import SESSION_TIMEOUT_S, parse_where
from mesos_py.election.zookeeper.members import probe_members
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import MesosPyError, Refused, Unavailable
from mesos_py.operator import OperatorClient
from mesos_py.security.identity import Identity
from mesos_py.streams.relay import Relay
from mesos_py.v1 import inspection_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.connectivity_pb2 import Report
from mesos_py.v1.security_pb2 import Summary
from mesos_py.v1.transfer_pb2 import RelayRequest

type Record = op.Response.GetAgents.Agent

MAX_PARALLEL: Final = 64
# The leader calls agents to answer GET_USAGE. These constants mirror its maximum timeout per agent,
# and the number of agents that it calls at once.
_MAX_CALLBACK_S: Final = 30.0
_CALLBACK_BATCH: Final = 100
# The longest time for which the leader waits for the agents in CHECK_CONNECTIVITY, and for each
# batch of agents in INSPECT_HOSTS.
_CONNECTIVITY_S: Final = 60.0
_INSPECTION_S: Final = 50.0
_NO_PORT: Final = Unknown("it does not lead, and its HTTP port is unknown", AS_ADMINISTRATOR)
_NOT_ADMINISTRATOR: Final = Unknown("only an administrator can check this", AS_ADMINISTRATOR)


class Survey:
    """One inspection of a cluster. Creating it raises InvalidValue for a malformed `master`."""

    def __init__(self, master: str, identity: Identity, timeout_s: float) -> None:
        self._master = master
        self._where = parse_where(master, "--master", identity=identity)
        self._timeout_s = timeout_s
        self._connect = partial(OperatorClient, timeout_s=timeout_s, identity=identity)
        self._prober = Prober(identity, timeout_s)

    @property
    def zookeeper_identity(self) -> Identity | None:
        """The identity that ?identity= names in a ZooKeeper URL, if any."""
        where = self._where
        return where.identity if isinstance(where, ZooKeeperUrl) and where.identity_dir else None

    def run(self, is_wanted: Callable[[Record], bool]) -> Cluster:
        """Inspect the masters and the wanted agents."""
        found = Cluster()
        with self._connect(self._master) as client, ThreadPoolExecutor(MAX_PARALLEL) as pool:
            records, leader = [], None
            try:
                records = [each for each in client.agents() if each.state != "gone"]
                info = client.execute(op.Call(type=op.Call.GET_MASTER)).get_master.master_info
                leader = Address(info.grpc_host or info.address.ip, info.grpc_port)
            except MesosPyError as error:
                found.error = error.message
            found.masters = list(pool.map(self._inspect_master, self._list_masters(found)))
            if leader is not None and not any(each.leading for each in found.masters):
                found.masters.append(self._inspect_master(leader))
            found.masters = [self._find_http_port(each, found.masters) for each in found.masters]
            found.masters += self._inspect_unlisted(pool, found.masters)
            if isinstance(self._where, ZooKeeperUrl):
                found.members = asyncio.run(probe_members(self._where, self._timeout_s))
            if leader is None:
                return found
            if any(each.leading and each.probe.metrics is DENIED for each in found.masters):
                # The leader denied access to its metrics, so skip the agents' metrics. Each agent
                # would also deny access, and write an audit log entry.
                self._prober.may_read_metrics = False
            try:
                queue = queue_text.fetch(client)
                found.blocked, found.queue_time_s = queue.get("blocked", ()), queue["time"]
                found.work = [
                    (e["user"], f"{e['job'] or e['name']} ({e['state']})") for e in queue["entries"]
                ]
            except MesosPyError as error:
                found.gaps.append(Unknown(f"the leader did not list its queue: {error.message}"))
            found.connected_hosts = [
                e.agent_info.hostname for e in records if e.state == "connected"
            ]
            found.policy = self._read_policy(client)
            wanted = list(filter(is_wanted, records))
            connected = [each.agent_info for each in records if each.state == "connected"]
            connectivity = None
            if wanted and network.spans_hosts(info, connected):
                connectivity = pool.submit(self._check_connectivity)
            inspection = pool.submit(self._inspect_hosts, len(connected)) if wanted else None
            found.agents = self._inspect_agents(client, pool, wanted, len(records))
            found.inspection = inspection.result() if inspection else None
            found.connectivity = connectivity.result() if connectivity else None
        return found

    def _read_policy(self, client: OperatorClient) -> Summary | Unknown:
        if not self._prober.may_read_metrics:
            return _NOT_ADMINISTRATOR
        try:
            return client.security_policy()
        except Unavailable as error:
            return Unknown(f"the leader did not send its policy: {error.message}")
        except MesosPyError:
            return _NOT_ADMINISTRATOR

    def _inspect_hosts(self, agents: int) -> inspection_pb2.Report | Unknown:
        if not self._prober.may_read_metrics:
            return DENIED
        try:
            with self._connect(self._master) as client:
                batches = agents // _CALLBACK_BATCH + 1
                self._allow(client, self._timeout_s + _INSPECTION_S * batches)
                return client.execute(op.Call(type=op.Call.INSPECT_HOSTS)).inspect_hosts
        except MesosPyError as error:
            return Unknown(f"the leader did not inspect the hosts: {error.message}")

    def _check_connectivity(self) -> Report | Unknown:
        if not self._prober.may_read_metrics:
            return DENIED
        try:
            with self._connect(self._master) as client:
                self._allow(client, self._timeout_s + _CONNECTIVITY_S)
                return client.execute(op.Call(type=op.Call.CHECK_CONNECTIVITY)).check_connectivity
        except MesosPyError as error:
            return Unknown(f"the leader did not test the connections: {error.message}")

    def _allow(self, client: OperatorClient, total_s: float) -> None:
        # Multiply the timeout, because the client divides it among the masters that it may try.
        client.timeout_s = total_s * (len(self._where) + 1 if isinstance(self._where, list) else 2)

    def _list_masters(self, found: Cluster) -> Sequence[Address]:
        if not isinstance(self._where, ZooKeeperUrl):
            return self._where
        try:
            return sorted(set(asyncio.run(_candidates(self._where, self._timeout_s))))
        except TimeoutError, MesosPyError:
            found.gaps.append(Unknown("ZooKeeper did not list the masters"))
            return ()

    def _find_http_port(self, master: Master, others: Sequence[Master]) -> Master:
        """If a standby's HTTP port is unknown, inspect it again on the port that others report."""
        if master.probe.metrics is _NO_PORT:
            for candidate in (each for other in others for each in other.probe.candidates):
                if candidate.address == master.address:
                    return self._inspect_master(candidate.address)
        return master

    def _inspect_unlisted(self, pool: ThreadPoolExecutor, listed: Sequence[Master]) -> list[Master]:
        """Inspect the additional masters that the `listed` masters saw in the leader election."""
        seen = [each for master in listed for each in master.probe.candidates]
        present = {each.address for each in seen if each.present}
        unlisted = {each.address for each in seen}.difference(*(each.addresses for each in listed))
        has_leader = any(each.leading for each in listed)
        return [
            replace(each, remembered=each.address not in present)
            for each in pool.map(self._inspect_master, sorted(unlisted))
            # Do not list the leader twice. If its probe failed, its own election address is
            # unknown, so it can look like an unlisted master.
            if not (each.leading and has_leader)
        ]

    def _inspect_master(self, address: Address) -> Master:
        name = f"master {address}"
        try:
            with self._connect(str(address)) as client:
                version = client.version().version
                state = client.execute(op.Call(type=op.Call.GET_MASTER)).get_master
                flags = _flags(client)
                port = _http_port(flags, address, state)
        except MesosPyError as error:
            return Master(
                name, self._prober.diagnose(address), error=error.message, address=address
            )
        probe = Probe.missing(_NO_PORT)
        if port:
            relay = self._open_relay if state.leading else None
            probe = self._prober.probe("master", Address(address.host, port), relay)
        return Master(name, probe, version, state.leading, address=address, flags=flags)

    def _inspect_agents(
        self,
        client: OperatorClient,
        pool: ThreadPoolExecutor,
        records: Sequence[Record],
        cluster_size: int,
    ) -> list[Agent]:
        ids = [each.agent_info.id.value for each in records]
        errors: dict[str, str | Unknown] = {}
        for group in [ids] if len(ids) == cluster_size else [[each] for each in ids]:
            errors |= self._call_back(client, group)
        hostnames = Counter(each.agent_info.hostname for each in records)
        found = []
        for record, probe in zip(records, pool.map(self._probe_agent, records), strict=True):
            hostname, agent_id = record.agent_info.hostname, record.agent_info.id.value
            name = f"agent {hostname}" + (f" ({agent_id})" if hostnames[hostname] > 1 else "")
            error = errors.get(agent_id, Unknown("the leader did not call it"))
            found.append(Agent(name, record, probe, error))
        return found

    def _probe_agent(self, record: Record) -> Probe:
        info = record.agent_info
        may_relay = self._prober.may_read_metrics and record.state == "connected"
        relay = partial(self._open_relay, info.id.value) if may_relay else None
        # Probe a disconnected agent too, because its clock or certificate may be the cause.
        return self._prober.probe("agent", Address(info.ip or info.hostname, info.http_port), relay)

    def _open_relay(self, agent_id: str = "") -> socket.socket:
        """Connect to the HTTP port of an agent, or of the leader, through the leader's relay."""
        with self._connect(self._master) as client:
            return asyncio.run(Relay(client).open(RelayRequest(agent_id=agent_id)))

    def _call_back(self, client: OperatorClient, ids: list[str]) -> dict[str, str | Unknown]:
        """Have the leader call agents to test their reachability. Return the errors by agent ID."""
        each_s = min(self._timeout_s, _MAX_CALLBACK_S)
        self._allow(client, self._timeout_s + each_s * (len(ids) // _CALLBACK_BATCH + 1))
        try:
            usage = client.usage(agent_id=ids[0] if len(ids) == 1 else None, agents_s=each_s)
        except MesosPyError as error:
            return dict.fromkeys(ids, Unknown(f"the leader did not call it: {error.message}"))
        return {
            **{each.agent_id.value: "" for each in usage.agents},
            **{each.agent_id.value: each.reason for each in usage.missing},
        }


def _flags(client: OperatorClient) -> dict[str, str]:
    with contextlib.suppress(Refused):
        listed = client.execute(op.Call(type=op.Call.GET_FLAGS)).get_flags.flags
        return {each.name: each.value for each in listed}
    return {}


def _http_port(flags: dict[str, str], address: Address, state: op.Response.GetMaster) -> int:
    """Return a master's HTTP port, or 0 if it is unknown."""
    if state.leading:
        return state.master_info.address.port
    if isinstance(address, MasterAddress) and address.http is not None:
        return address.http.port
    for name in ("advertise_http_port", "http_port"):
        if flags.get(name, "").isdecimal():
            return int(flags[name])
    return 0


async def _candidates(url: ZooKeeperUrl, timeout_s: float) -> list[MasterAddress]:
    # Import kazoo only when it is needed.
    from mesos_py.election.zookeeper.detector import ZooKeeperDetector

    detector = ZooKeeperDetector(url, SESSION_TIMEOUT_S)
    try:
        async with asyncio.timeout(timeout_s):
            await detector.leader()
            return await detector.candidates()
    finally:
        await detector.close()
