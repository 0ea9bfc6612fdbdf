"""I/O-free scheduling components shared by the frameworks; they import only the SDK."""
