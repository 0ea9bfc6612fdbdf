"""The `mesos-py job` commands and `mesos-py run --detach`."""
