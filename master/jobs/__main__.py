"""The child's entry point. The lookup happens here, so that the master imports no framework."""

from mesos_py.base import plugins

if __name__ == "__main__":
    plugins.resolve("mesos_py.jobs", {}, "scheduler")()
