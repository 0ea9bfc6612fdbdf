"""The entry point of `mesos-py master`. It enables the compiled modules before importing them."""

from master.compiled import loader

loader.activate()

from master.cli import command  # noqa: E402

__all__ = ["command"]
