"""Detect the CPUs, memory and cgroups that are available to this process."""
