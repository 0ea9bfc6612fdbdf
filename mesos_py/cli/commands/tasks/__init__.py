"""Commands that run, inspect and kill tasks."""
