"""The commands that `mesos-py slurm install` writes."""
