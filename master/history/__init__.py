"""The durable task history and usage reports. See docs/operations/history.md."""
