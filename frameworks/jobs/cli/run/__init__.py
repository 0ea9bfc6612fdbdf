"""The commands `mesos-py run` and `mesos-py shell`, which create submissions."""
