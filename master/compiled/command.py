"""The entry point of `mesos-py master`, which selects the modules before it imports them."""

from master.compiled import loader

loader.activate()

from master.cli import command  # noqa: E402

__all__ = ["command"]
