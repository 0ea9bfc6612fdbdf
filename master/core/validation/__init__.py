"""Validation of frameworks, tasks, task groups, volumes and role policies."""
