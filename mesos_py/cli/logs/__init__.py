"""Printing the output of tasks, for `mesos-py logs`."""
