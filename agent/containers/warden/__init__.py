"""The warden, a small supervisor process that lets tasks outlive the agent."""
