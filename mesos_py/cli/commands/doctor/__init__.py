"""The `mesos-py doctor` command, which inspects a cluster or a host and reports problems."""
