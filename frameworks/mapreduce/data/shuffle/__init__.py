"""The shuffle: partitioning, spilling, storing and fetching map output."""
