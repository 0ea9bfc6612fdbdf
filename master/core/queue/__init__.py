"""The queue: its listing, and the first places, which survive a restart."""
