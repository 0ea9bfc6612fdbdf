"""Distributed training examples. See docs/reference/jobs/gangs.md."""
