"""An autoscaling web farm: a load balancer in front of web servers that run as tasks.

The wrapper is the scheduler process that `mesos-py webfarm up` runs.
"""
