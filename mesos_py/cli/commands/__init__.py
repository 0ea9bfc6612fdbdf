"""Built-in subcommands of `mesos-py`, grouped by subject."""
