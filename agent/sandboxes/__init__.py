"""Garbage collection of old sandboxes, and rotation of running tasks' logs."""
