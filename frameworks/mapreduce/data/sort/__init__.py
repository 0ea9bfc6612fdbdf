"""Key extraction, and in-memory and external sorting of lines."""
