"""Metrics of the master, for Prometheus and the operator API."""
