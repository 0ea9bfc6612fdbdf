"""The `mesos-py local` command and its process supervisor."""
