"""The executor, which caches partitions and runs tasks in worker processes.

The parent process (parent.py) owns the driver link, the block store and the block service. Before
starting any thread it forks a fork server (fork_server.py), which forks one worker (worker.py) per
slot. A worker runs one task at a time and talks to the parent over a socket (packets.py).
"""
