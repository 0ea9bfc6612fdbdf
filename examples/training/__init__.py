"""Distributed training examples. See docs/tasks/distributed-training.md."""
