"""The process that runs a task's set-up steps, sidecars and main command."""
