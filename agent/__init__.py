"""The agent daemon, which advertises its host's resources and runs tasks on them."""
