"""Containerizers, which launch, monitor and kill task processes."""
