"""The governor, which adjusts containers' CPU weights and process limits to their actual usage.

loop        runs the CPU and process ID policies four times per second
cpu         raises the CPU weight of services within their allocation, and applies CPU loans
hogs        sets SCHED_IDLE on CPU-bound containers, so that services wake up on their cores
pids        stops the tenant that is using up the process IDs
rules       the arithmetic of the policies, without I/O
members     snapshots of the running containers, with the paths of their cgroups
"""
