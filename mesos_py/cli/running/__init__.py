"""The options and the scheduler of `mesos-py run`. `mesos_py.output` streams task logs."""
