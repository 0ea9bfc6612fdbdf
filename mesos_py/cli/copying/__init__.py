"""The local side of `mesos-py cp`."""
