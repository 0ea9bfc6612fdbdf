"""The decisions of a `ClusterExecutor`, without I/O, clocks or threads."""
