"""A built-in gRPC server with low per-message overhead, selected by `--front lean`.

grpc.aio costs at least 40 µs per streamed message and two event loop iterations per new stream.
With tens of thousands of busy agents, that exceeds the master's scheduling work. This server parses
HTTP/2 frames directly from the read buffer and writes to each connection once per loop iteration.
Clients are ordinary gRPC clients.

`frames` defines the wire format, `connection` and `stream` implement the protocol, `server` listens
and runs unary-request calls, and `handlers` adapts scheduler and agent streams.
"""
