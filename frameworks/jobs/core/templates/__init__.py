"""The scheduler's part in templates: it supplies the endpoints, and the agents render."""
