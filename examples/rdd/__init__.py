"""Example RDD programs to run with `mesos-py rdd submit`."""
