"""Backends that launch executors locally or on a cluster."""
