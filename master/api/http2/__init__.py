"""The master's default gRPC server (`--front lean`), built for low per-message overhead.

grpc.aio costs at least 40 µs per streamed message and two event loop iterations per new stream.
With tens of thousands of busy agents, that exceeds the master's scheduling work. This server parses
HTTP/2 frames directly from the read buffer and writes to each connection once per loop iteration.
Clients are ordinary gRPC clients.

`frames` and `headers` define the wire format, `connection` and `stream` implement the protocol
within `limits`, `server` routes calls, `calls` runs those with a single request, and `handlers`
adapts scheduler and agent streams. In a large cluster, most connections run in the child processes
of `master.api.frontend`.
"""
