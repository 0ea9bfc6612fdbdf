"""Cleanup of finished jobs and released workers."""
