"""The `mesos-py job` commands for submissions."""
