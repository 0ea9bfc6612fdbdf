"""Start-up, recovery and shutdown of the agent daemon."""
