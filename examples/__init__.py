"""Example frameworks that run against any cluster, such as `mesos-py local`."""
