"""I/O-free scaling, deployment and configuration logic of the web farm."""
