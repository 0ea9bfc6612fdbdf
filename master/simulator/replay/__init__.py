"""Replay a recorded workload on the real master core under other settings."""
