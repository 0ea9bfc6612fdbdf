"""`mesos-py slurm`."""

import click


@click.group("slurm")
def command() -> None:
    """Use Slurm's commands on this cluster."""
