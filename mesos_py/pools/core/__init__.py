"""The scheduling logic of a worker pool, without I/O, clocks or threads."""
