"""Shuffle writing, reading, aggregation and spilling."""
