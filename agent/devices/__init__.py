"""Discovery of GPUs and other devices, and their injection into containers."""
