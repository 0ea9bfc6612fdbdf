"""Front-end processes, which serve the gRPC connections of a large cluster.

The master's main process, called the scheduling process, runs the modules `pool`, `process`,
`remote_calls` and `remote_links`. Each front end runs `child`, `sockets`, `child_calls` and
`child_links`. The `channel` module defines the messages that the processes exchange. See
docs/internals/decisions/0017-front-ends.md for the reasons.
"""
