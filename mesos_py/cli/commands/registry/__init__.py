"""Subcommands of `mesos-py registry` that need only the operator API."""
