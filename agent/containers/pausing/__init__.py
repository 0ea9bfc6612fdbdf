"""Freezing and thawing of containers, with deadlines that the warden enforces."""
