"""Build the self-contained archive that `mesos-py setup hosts` installs."""
