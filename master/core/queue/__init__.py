"""The listing of running and waiting work. Nothing here changes state."""
