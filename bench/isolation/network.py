"""Start times of containers with network isolation.

The measurement runs in a new network namespace so that the agent's bridge and firewall rules do not
affect the host:

    unshare --net python -m bench.isolation.network ROOT RUNS LAUNCHES
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from bench.isolation.launches import StageTimes, measure_launches
from bench.processes import ROOT, BenchFailed

ISOLATION: Final = "cgroups,network"


def skip_reason() -> str | None:
    """Return the reason this measurement cannot run here, or None if it can."""
    if os.geteuid() != 0:
        return "needs root"
    return None if shutil.which("unshare") else "needs unshare (util-linux)"


def measure(root: str, runs: int, launches: int) -> StageTimes:
    argv = ["unshare", "--net", sys.executable, "-m", __name__, root, str(runs), str(launches)]
    done = subprocess.run(argv, cwd=ROOT, check=False, capture_output=True, text=True)
    if done.returncode:
        raise BenchFailed(f"{' '.join(argv)}: {done.stderr}")
    results: StageTimes = json.loads(done.stdout)
    return results


def main() -> None:
    from pyroute2 import IPRoute

    from mesos_py.builders.containers import plain_container

    root, runs, launches = sys.argv[1:]
    with IPRoute() as route:
        route.link("set", index=route.link_lookup(ifname="lo")[0], state="up")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    container = plain_container(network="mesos-py")
    print(json.dumps(measure_launches(root, ISOLATION, int(runs), int(launches), container)))


if __name__ == "__main__":
    main()
