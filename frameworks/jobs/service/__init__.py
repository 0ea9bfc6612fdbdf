"""The process that runs the job scheduler for the leading master."""
