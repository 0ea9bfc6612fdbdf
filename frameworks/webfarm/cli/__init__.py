"""The `mesos-py webfarm` commands."""

from frameworks.webfarm.cli.group import command

__all__ = ["command"]
