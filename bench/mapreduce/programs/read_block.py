"""A mapper that emulates reading one block by sleeping.

Its input line holds the block number, the local and remote read times in seconds, and the hosts
that store the block. All agents share one machine, so the agent's work directory identifies the
host.
"""

import os
import sys
import time

block, here_s, elsewhere_s, *hosts = sys.stdin.readline().split()
is_here = not set(os.getcwd().split("/")).isdisjoint(hosts)  # noqa: PTH109 (starts faster)
time.sleep(float(here_s if is_here else elsewhere_s))
print(f"{block}\t{'here' if is_here else 'elsewhere'}", flush=True)
