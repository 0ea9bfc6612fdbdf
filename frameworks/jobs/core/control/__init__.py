"""Decide which instances each job should start and stop."""
