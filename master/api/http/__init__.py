"""The Mesos-compatible HTTP API of the master."""
