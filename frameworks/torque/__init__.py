"""A PBS batch system whose nodes run as tasks and scale with the queue.

This engine is frozen: it gets fixes, but no new features.

The wrapper is the scheduler process that `mesos-py torque up` runs next to the batch server.
"""
