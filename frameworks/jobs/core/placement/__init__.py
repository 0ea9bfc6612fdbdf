"""Place waiting instances on agents, and tell the master about the instances that do not fit."""
