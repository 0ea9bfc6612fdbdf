"""Process, thread and network helpers shared by the frameworks."""
