"""The data structures of the master's core: cluster records, the ledger and the registry."""
