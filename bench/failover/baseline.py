"""Failover baseline: a stateless grpc.aio server that accepts every registration."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import click
import grpc.aio

from bench.processes import LOOPBACK
from mesos_py.base.atomic_files import write_atomically
from mesos_py.security.identity import CA_FILE, CERT_FILE, KEY_FILE
from mesos_py.security.tls.contexts import TlsFiles
from mesos_py.security.tls.server import ServerTls
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, agent_pb2_grpc, scheduler_pb2, scheduler_pb2_grpc
from mesos_py.v1 import types_pb2 as pb

MASTER = pb.MasterInfo(
    id="5f0c2d4e-8a51-4c56-9d3e-2b7a90c1e4f6",
    ip=0x0100007F,
    port=5050,
    hostname="host-0",
    version="0.0.0",
    address=pb.Address(hostname="host-0", ip=LOOPBACK, port=5050),
)


class BaselineServer:
    """Agent and scheduler services that only send the registration response."""

    async def Connect(self, _: Any, context: grpc.aio.ServicerContext[Any, Any]) -> None:
        calls = await context.read()
        registered = agent_pb2.Event.Registered(
            agent_id=calls.calls[0].register.agent_info.id,
            ping_timeout_seconds=75,
            master_info=MASTER,
            protocol_version=rpc.PROTOCOL_VERSION,
        )
        event = agent_pb2.Event(type=agent_pb2.Event.REGISTERED, registered=registered)
        await context.write(agent_pb2.Events(events=[event], epoch=1))
        await _drain(context)

    async def Subscribe(self, _: Any, context: grpc.aio.ServicerContext[Any, Any]) -> None:
        calls = await context.read()
        subscribed = scheduler_pb2.Event.Subscribed(
            framework_id=calls.calls[0].framework_id,
            heartbeat_interval_seconds=15,
            master_info=MASTER,
            protocol_version=rpc.PROTOCOL_VERSION,
        )
        event = scheduler_pb2.Event(type=scheduler_pb2.Event.SUBSCRIBED, subscribed=subscribed)
        await context.write(scheduler_pb2.Events(events=[event]))
        await _drain(context)


async def _drain(context: grpc.aio.ServicerContext[Any, Any]) -> None:
    while await context.read() is not grpc.aio.EOF:
        pass


async def serve(port: int, port_file: Path, security_dir: Path | None) -> None:
    server = rpc.new_server()
    tls = None
    if security_dir is not None:
        ca, cert, key = (security_dir / name for name in (CA_FILE, CERT_FILE, KEY_FILE))
        tls = ServerTls(TlsFiles(ca, cert, key))
    port = rpc.bind(server, LOOPBACK, port, tls)
    bare: Any = BaselineServer()
    scheduler_pb2_grpc.add_SchedulerServiceServicer_to_server(bare, server)
    agent_pb2_grpc.add_AgentServiceServicer_to_server(bare, server)
    await server.start()
    write_atomically(port_file, f"{port}\n")
    await server.wait_for_termination()


@click.command()
@click.option("--port", type=int, required=True)
@click.option("--port-file", type=click.Path(path_type=Path), required=True)
@click.option("--security-dir", type=click.Path(path_type=Path))
def main(port: int, port_file: Path, security_dir: Path | None) -> None:
    asyncio.run(serve(port, port_file, security_dir))


if __name__ == "__main__":
    main()
