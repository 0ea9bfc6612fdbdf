"""Hosting of the job scheduler, a child process of the leading master."""
