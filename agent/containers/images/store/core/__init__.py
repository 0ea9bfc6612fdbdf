"""Parsing and policy of the image store, without I/O."""
