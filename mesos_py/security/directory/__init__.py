"""The parts of the directory that `mesos-py security` manages."""
