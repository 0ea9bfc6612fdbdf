"""The `mesos-py doctor` command, which gathers facts and then judges them."""
