"""The durable task history and usage reports. See docs/reference/cluster/history.md."""
