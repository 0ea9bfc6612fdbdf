"""Elastic pools of worker tasks, for `mesos_py.futures` and the bundled frameworks."""
