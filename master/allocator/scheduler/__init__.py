"""Decide which waiting work starts, books a later start, or preempts other work.

master/allocator/README.md explains the parts with a worked round.
"""
