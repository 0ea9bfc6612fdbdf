"""Agent lifecycle: registration, health checks, draining, maintenance and recovery."""
