"""The scheduling logic of a `ClusterExecutor`, without I/O, clocks or threads."""
