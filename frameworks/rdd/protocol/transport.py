"""gRPC ports and channels between a driver and its executors, with optional mutual TLS.

All processes of an application share one certificate, so it names the application, not a host.
"""

from __future__ import annotations

import socket
from typing import Final

import grpc
import grpc.aio

from frameworks.rdd.protocol import wire
from mesos_py.pools.job_certificate import JobCertificate
from mesos_py.transport import rpc

TLS_NAME: Final = "rdd.mesos-py.invalid"


def bind(server: grpc.aio.Server, ip: str, port: int, tls: JobCertificate | None) -> int:
    """Bind `server` and return the port. Raises like `rpc.bind`."""
    if tls is None:
        return rpc.bind(server, ip, port)
    credentials = grpc.ssl_server_credentials(
        [(tls.key.encode(), tls.cert.encode())], tls.ca.encode(), require_client_auth=True
    )
    try:
        return server.add_secure_port(wire.address(ip, port), credentials)
    except RuntimeError as error:
        raise rpc.bind_error(ip, port) from error


def check_port(ip: str, port: int) -> None:
    """Check that a port can be bound, and raise the same error as `bind` if it cannot."""
    try:
        socket.create_server((ip, port)).close()
    except OSError as error:
        raise rpc.bind_error(ip, port) from error


def open_channel(address: str, tls: JobCertificate | None) -> grpc.aio.Channel:
    """Open a channel to the driver or an executor."""
    if tls is None:
        return rpc.open_channel(address)
    credentials = grpc.ssl_channel_credentials(tls.ca.encode(), tls.key.encode(), tls.cert.encode())
    options = [*rpc.channel_options(), ("grpc.ssl_target_name_override", TLS_NAME)]
    return grpc.aio.secure_channel(address, credentials, options)
