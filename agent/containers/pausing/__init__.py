"""Freezing and thawing of containers, under leases that the warden holds."""
