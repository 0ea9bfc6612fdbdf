"""Adapters for the supported MPI implementations."""
