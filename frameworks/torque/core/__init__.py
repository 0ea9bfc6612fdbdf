"""I/O-free node planning for the batch framework."""
