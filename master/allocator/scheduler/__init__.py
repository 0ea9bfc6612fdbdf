"""Decide which waiting work starts, books a later start, or preempts other work.

docs/internals/allocator.md explains the parts with a worked round.
"""
