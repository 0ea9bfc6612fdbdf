"""The agent's I/O layer: the master link and the executor, operator and file services."""
