"""Benchmarks of pausing, advance reservations and GPU packing."""
