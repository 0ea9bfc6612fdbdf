"""Helpers that build task, container and offer operation messages."""
