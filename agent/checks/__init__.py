"""Execution of command, HTTP and TCP probes for task checks and health checks."""
