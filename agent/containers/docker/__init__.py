"""The Docker containerizer, which runs tasks through the Docker Engine API."""
