"""The agent's task history, and the migration of its file."""
