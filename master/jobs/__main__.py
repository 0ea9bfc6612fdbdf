"""The job scheduler process's entry point.

The scheduler is loaded here, so that the master process itself imports no framework code.
"""

from mesos_py.base import plugins

if __name__ == "__main__":
    plugins.resolve("mesos_py.jobs", {}, "scheduler")()
