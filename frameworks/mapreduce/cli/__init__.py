"""The `mesos-py mapreduce` commands for running and inspecting jobs."""

from frameworks.mapreduce.cli.group import command

__all__ = ["command"]
