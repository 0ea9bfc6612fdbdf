"""The backend for Slurm (slurmctld, slurmd and munged) with its PBS-compatible commands."""
