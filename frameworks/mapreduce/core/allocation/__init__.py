"""Demand for resources, and the placement of task attempts on offers."""
