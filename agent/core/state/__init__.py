"""Data structures of the agent core: records, effects, the journal and update streams."""
