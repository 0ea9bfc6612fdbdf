"""The life of a cluster from `setup`. It sets the clock, so `make test-vm-cluster` boots a VM."""

import subprocess
import sys
import time
from pathlib import Path

from tests.kit import vm
from tests.kit.machines.guide import AGENTS, MASTERS, Guide, until
from tests.kit.machines.systemd import Machines, unpack_zookeeper
from tests.vm.run import PYTEST, say, verdict


def skip_days(days):
    time.clock_settime(time.CLOCK_REALTIME, time.time() + days * 86400)


def test_cluster_survives_expiry_a_long_power_cut_and_the_loss_of_zookeepers_data(tmp_path):
    # systemd enables the cpu controller, which the machines need, only if a unit uses it.
    subprocess.run(["systemctl", "set-property", "system.slice", "CPUWeight=100"], check=True)
    until(lambda: "cpu" in Path("/sys/fs/cgroup/cgroup.subtree_control").read_text().split())
    with Machines(tmp_path, "op", *MASTERS, *AGENTS, "a4") as machines:
        say("installing")
        guide = Guide(machines)
        guide.install()
        running = guide.instances()
        say("running for 100 days")
        for _ in range(2):
            old = guide.certificates()
            skip_days(50)
            until(lambda old=old: old.isdisjoint(guide.certificates()))
        guide.wait_until_serving(4)
        assert guide.instances() == running
        say("cutting the power for 100 days")
        guide.cut_power(lambda: skip_days(100))
        say("rebuilding")
        guide.rebuild()


if __name__ == "__main__":
    script = f"ZOOKEEPER_HOME=/zookeeper {PYTEST} -s -o faulthandler_timeout=0 tests/vm/cluster.py"
    with vm.Guest() as guest:
        unpack_zookeeper(guest.files / "zookeeper")
        passed, summary = verdict(guest.run_in_vm(script, 3 * 3600, own_time=True))
    say(summary)
    sys.exit(not passed)
