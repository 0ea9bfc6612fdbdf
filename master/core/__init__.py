"""The master's state machine. It performs no I/O and reads no clock."""
