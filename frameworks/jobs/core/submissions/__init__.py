"""What submissions add to batch jobs: a long queue, dependencies, control of indices, a history."""
