"""Pluggable, I/O-free allocators that decide which resources each framework is offered."""
