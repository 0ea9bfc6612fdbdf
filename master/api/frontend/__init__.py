"""Front-end processes, which serve the gRPC connections of a large cluster (decision 17).

The scheduling process runs `pool`, `process`, `remote_calls` and `remote_links`. A front end runs
`child`, `sockets`, `child_calls` and `child_links`. `channel` defines the records between the two.
"""
