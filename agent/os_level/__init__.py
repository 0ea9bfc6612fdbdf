"""Operating system primitives for containers: processes, users, sandboxes and symlinks."""
