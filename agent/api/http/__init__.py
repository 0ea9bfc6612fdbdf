"""The agent's HTTP endpoints for executors, operators, sandbox files and metrics."""
