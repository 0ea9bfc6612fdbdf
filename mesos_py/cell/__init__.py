"""Shared-state scheduling: a view of the whole cluster, and optimistic transactions against it.

`view` has `CellView`, `transaction` has `Transaction`, `loop` has the retry loop, and `scheduler`
runs that loop on a driver. The public names are also exported by `mesos_py`.
"""
