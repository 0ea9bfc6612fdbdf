"""Byte streams between a client and a task, either direct or through the master's relay."""
