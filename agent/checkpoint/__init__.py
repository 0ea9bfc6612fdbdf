"""On-disk state from which the agent recovers after a restart."""
