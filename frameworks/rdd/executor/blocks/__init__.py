"""Storage of cached partitions, broadcasts and large results in an executor."""
