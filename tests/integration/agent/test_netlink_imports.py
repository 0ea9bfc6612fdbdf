"""The first import of pyroute2, which two of the agent's threads may reach at the same time.

The first task of a service makes the agent forward its address and protect its loopback servers.
"""

import subprocess
import sys

# Each round needs a process that has not imported pyroute2 yet.
RACE = """
import os, random, sys, time
from concurrent.futures import ThreadPoolExecutor

import agent.loopback.manager, agent.services.manager

def load(delay_s, *names):
    time.sleep(delay_s)
    for name in names:
        __import__(name)

sys.setswitchinterval(1e-5)
for seed in range(20):
    if not os.fork():
        delay = random.Random(seed).uniform
        with ThreadPoolExecutor() as pool:
            loopback = ("agent.isolation.network.nat", "agent.loopback.rules")
            loads = [
                pool.submit(load, delay(0, 0.02), "agent.services.kernel"),
                pool.submit(load, delay(0, 0.02), *loopback),
            ]
        print(*(each.exception() or "imported" for each in loads), sep="\\n", flush=True)
        os._exit(0)
    os.wait()
"""


def test_service_forwarding_and_private_loopback_can_import_pyroute2_at_once():
    printed = subprocess.check_output([sys.executable, "-c", RACE], text=True)

    assert printed.splitlines() == ["imported"] * 40
