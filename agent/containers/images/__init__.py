"""OCI images without dockerd."""
