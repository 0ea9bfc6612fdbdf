"""The account, home and files of a non-root user in a Docker container."""
