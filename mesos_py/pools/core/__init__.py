"""The decisions of a pool, without I/O, clocks or threads."""
