"""grpcio servers check a login before they read a unary request."""

import grpc
import pytest

from mesos_py.errors import Unauthenticated
from mesos_py.security.grpc_calls import LoginFirst
from mesos_py.security.guard import grpc_authorization
from mesos_py.transport import rpc


def identify(context):
    if grpc_authorization(context) is None:
        raise Unauthenticated("Authorization: is missing")


@pytest.mark.parametrize("method", ["Unary", "Stream"])
async def test_unauthenticated_grpc_request_is_rejected_without_being_parsed(method):
    read = []

    async def unary(request, _):
        return request

    async def stream(request, _):
        yield request

    def parse(data):
        read.append(data)
        return data

    handlers = {
        "Unary": grpc.unary_unary_rpc_method_handler(unary, parse),
        "Stream": grpc.unary_stream_rpc_method_handler(stream, parse),
    }
    server = rpc.new_server(LoginFirst(identify))
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("S", handlers)])
    port = rpc.bind(server, "127.0.0.1", 0)
    await server.start()
    try:
        async with rpc.open_channel(f"127.0.0.1:{port}") as channel:
            call = channel.unary_stream(f"/S/{method}")
            assert await call(b"stranger").code() == grpc.StatusCode.UNAUTHENTICATED
            responses = call(b"known", metadata=[("authorization", "x")])
            assert [each async for each in responses] == [b"known"]
    finally:
        await server.stop(None)
    assert read == [b"known"]
