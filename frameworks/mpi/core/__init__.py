"""I/O-free state machines and parsers of the MPI framework."""
