"""A PBS batch system whose nodes run as tasks and scale with the queue.

The wrapper is the scheduler process that `mesos-py torque up` runs next to the batch server.
"""
