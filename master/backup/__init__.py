"""Backups of the registry: the file, the commands and the master's side of them."""
