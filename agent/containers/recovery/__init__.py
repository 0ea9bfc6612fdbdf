"""Recovery of containers after the agent or its warden has exited."""
