"""The checks with which an agent decides whether it can take new tasks."""
