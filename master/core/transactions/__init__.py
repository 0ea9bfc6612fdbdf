"""Shared-state scheduling: the cell-state stream and optimistic transactions."""
