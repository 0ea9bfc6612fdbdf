"""Storage backends for the master's registry: memory, SQLite and ZooKeeper."""
