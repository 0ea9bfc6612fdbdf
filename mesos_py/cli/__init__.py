"""The `mesos-py` command-line interface."""
