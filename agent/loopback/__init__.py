"""Keep the servers that tasks bind to loopback addresses private to their users."""
