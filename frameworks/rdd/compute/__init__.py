"""Lineage nodes and the functions that tasks run on partitions."""
