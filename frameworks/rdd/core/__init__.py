"""The I/O-free scheduler core: stages, task placement and failure recovery."""
