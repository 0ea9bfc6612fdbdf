"""A broken TLS connection must not affect the other connections of its thread."""

import contextlib
import socket
import ssl

import pytest
from distributed import Security

from frameworks.dask.tls_errors import TidySocket


def connected(stack, security):
    """Return the two ends of a TLS connection that does not block."""
    server = security.get_listen_args("scheduler")["ssl_context"]
    client = security.get_connection_args("client")["ssl_context"]
    ends = []
    for context, plain in zip((server, client), socket.socketpair(), strict=True):
        context.sslsocket_class = TidySocket
        plain.setblocking(False)
        options = {"server_side": context is server, "do_handshake_on_connect": False}
        ends.append(stack.enter_context(context.wrap_socket(plain, **options)))
    for end in ends * 4:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return ends


def test_failed_write_leaves_another_connection_usable():
    security = Security.temporary()
    with contextlib.ExitStack() as stack:
        healthy, peer = connected(stack, security)
        broken, gone = connected(stack, security)
        gone.close()
        with pytest.raises(BrokenPipeError):
            broken.send(b"lost")

        with pytest.raises(ssl.SSLWantReadError):
            healthy.recv(10)
        peer.send(b"hello")
        assert healthy.recv(10) == b"hello"
