"""Connect the nodes of a multi-node job.

The first node is the leader. Every other node (a member) tells the leader on which port the member
accepts requests to start tasks.
"""

from __future__ import annotations

import asyncio
import signal
import site
import socket
import time

from frameworks.slurm.core import signals
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import channel, remote

# A joining node times out (_JOIN_S) before the leader node does (_GATHER_S), because only the
# joining node can report why it cannot connect.
_GATHER_S, _JOIN_S, _RESOLVE_S, _RETRY_S = 300, 120, 10, 0.1


def gather(task: Variables) -> tuple[list[str], Variables]:
    """Wait until all nodes have connected to this leader node.

    Returns the hosts, with their `ports`, the `address` at which they have reached this node, and
    the IP `addresses` of all nodes.
    """
    try:
        members, address, addresses = asyncio.run(_gather(task))
    except OSError as error:
        reason = error.strerror or f"some did not connect within {_GATHER_S} s"
        raise SlurmError(f"cannot join the nodes of the job: {reason}") from None
    ports = ",".join(str(port) for _, port in members)
    found = {"ports": ports, "address": address, "addresses": ",".join(sorted(addresses))}
    return [host for host, _ in members], found


def _own_addresses() -> list[str]:
    """Return all IP addresses of this host, because MPI may connect from any of them."""
    # This process starts without the installed packages on its path.
    site.main()
    import psutil

    entries = [each for interface in psutil.net_if_addrs().values() for each in interface]
    families = socket.AF_INET, socket.AF_INET6
    return [each.address.partition("%")[0] for each in entries if each.family in families]


async def _gather(task: Variables) -> tuple[list[tuple[str, int]], str, set[str]]:
    members, complete = {0: (task["HOST"], 0)}, asyncio.Event()
    reached_at, addresses = [], set(_own_addresses())

    async def register(member: channel.Channel) -> None:
        _, (attempt, rank, host, port, *of_member) = await member.receive()
        # Ignore members of earlier attempts, which may survive on a partitioned agent.
        if attempt == task["MESOS_PY_ATTEMPT"]:
            members[rank] = host, port
            reached_at.append(member.own_address())
            addresses.update(of_member)
            await member.send("joined")
        if len(members) == int(task["MESOS_PY_INSTANCES"]):
            complete.set()

    server = await channel.listen(
        task["MESOS_SANDBOX"], task["HOST"], int(task["MESOS_PY_LEADER_PORT"]), register
    )
    async with asyncio.timeout(_GATHER_S):
        await complete.wait()
    server.close()
    return [members[rank] for rank in sorted(members)], reached_at[0], addresses


def serve(task: Variables) -> int:
    """Run tasks for the leader node until this node is told to stop and its tasks have ended."""
    asyncio.run(_serve(task))
    return -signal.SIGTERM


async def _serve(task: Variables) -> None:
    running: list[channel.Channel] = []
    stopped = asyncio.Event()

    async def run(leader: channel.Channel) -> None:
        running.append(leader)
        try:
            await remote.run_task(leader, task)
        finally:
            running.remove(leader)

    # Do not forward these signals to the tasks. The leader node forwards them, so the tasks would
    # get each signal twice.
    for number in (signal.SIGTERM, signals.PREEMPTION):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    server = await channel.listen(task["MESOS_SANDBOX"], task["HOST"], 0, run)
    joining = asyncio.create_task(_join(task, server.sockets[0].getsockname()[1]))
    stopping = asyncio.create_task(stopped.wait())
    await asyncio.wait((joining, stopping), return_when=asyncio.FIRST_COMPLETED)
    if joining.done():
        joining.result()
    await stopping
    joining.cancel()
    while running:  # noqa: ASYNC110
        await asyncio.sleep(_RETRY_S)


async def _join(task: Variables, port: int) -> None:
    address = task["MESOS_PY_LEADER_HOST"], int(task["MESOS_PY_LEADER_PORT"])
    own = task["MESOS_PY_ATTEMPT"], int(task["MESOS_PY_INSTANCE"]), task["HOST"], port
    addresses = _own_addresses()
    start_s = time.monotonic()
    while True:
        try:
            leader = await channel.connect(task["MESOS_SANDBOX"], *address)
            try:
                await leader.send("join", [*own, *addresses])
                await leader.receive()
                return
            finally:
                leader.close()
        except OSError as error:
            limit_s = _RESOLVE_S if isinstance(error, socket.gaierror) else _JOIN_S
            if time.monotonic() - start_s >= limit_s:
                where = f"{address[0]}:{address[1]}"
                raise SlurmError(f"cannot reach the job's first node at {where}: {error}") from None
            await asyncio.sleep(_RETRY_S)
