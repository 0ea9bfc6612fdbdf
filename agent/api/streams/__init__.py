"""The WebSockets that connect clients to a task's terminal and ports."""
