"""An autoscaling web farm: a load balancer in front of web servers that run as tasks.

This engine is frozen: it gets fixes, but no new features.

The wrapper is the scheduler process that `mesos-py webfarm up` runs.
"""
