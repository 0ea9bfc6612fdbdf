"""The scheduler and output streaming behind `mesos-py run`."""
