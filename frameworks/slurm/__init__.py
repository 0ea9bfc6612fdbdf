"""Slurm-compatible commands, implemented as a thin layer over job submissions."""
