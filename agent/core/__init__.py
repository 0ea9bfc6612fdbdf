"""The agent's state machine, which performs no I/O and reads no clock."""
