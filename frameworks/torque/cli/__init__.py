"""The `mesos-py torque` commands."""

from frameworks.torque.cli.group import command

__all__ = ["command"]
