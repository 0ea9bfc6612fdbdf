"""Repeat the latency benchmark on cgroup v2, in the virtual machine of `make test-vm`.

make setup-for-vm && python -m bench.isolation.vm
"""

from __future__ import annotations

import sys

from bench.isolation import latency
from bench.isolation.cgroups import bench_root
from tests.kit.vm import Guest


def measure() -> None:
    """Run the benchmark here and print the results. Runs are short, as the VM may be emulated."""
    kinds = latency.CGROUPS, latency.EQUAL
    with bench_root() as root:
        results = latency.measure(
            root, 3, 5.0, latency.HOG_PROCESSES, latency.sleeping_client, kinds
        )
    print(results)
    for kind in kinds:
        print(f"{kind}: {results.slowdown(kind):+.0f} %")


if __name__ == "__main__":
    with Guest() as guest:
        script = "python -c 'from bench.isolation.vm import measure; measure()'"
        sys.exit(guest.run_in_vm(script, 3600, parallel=True).status != 0)
