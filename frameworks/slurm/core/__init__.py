"""Parsing, planning and formatting for the Slurm commands, without I/O."""
