"""Closing an HTTPS client."""

import asyncio
import ssl

from mesos_py.http.exchange import Connections
from mesos_py.security.authority import Authority
from mesos_py.security.identity import Identity


async def test_http_connector_close_does_not_leave_a_socket_waiting_for_the_peer(tmp_path):
    keys = Authority.create(tmp_path / "security", ["127.0.0.1"]).directory / "master"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(keys / "cert.pem", keys / "key.pem")
    accepted = []

    class Unresponsive(asyncio.Protocol):
        def connection_made(self, transport):
            accepted.append(transport)

        def data_received(self, data):
            accepted[0].write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
            # Stop reading from TCP, so that close_notify gets no reply.
            asyncio.get_running_loop()._remove_reader(accepted[0].get_extra_info("socket").fileno())

    loop = asyncio.get_running_loop()
    async with await loop.create_server(Unresponsive, "127.0.0.1", 0, ssl=context) as server:
        client = Connections("test", Identity(ca_file=keys / "ca.pem").ssl_context())
        url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with client.http.get(url) as response:
            socket = response.connection.transport.get_extra_info("socket")
        await client.close()
        descriptor = socket.fileno()
        accepted[0].abort()
        await asyncio.sleep(0)
    assert descriptor == -1
