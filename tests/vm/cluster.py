"""The life of a cluster from `setup`. It sets the clock, so `make test-vm-cluster` boots a VM."""

import signal
import subprocess
import time
from pathlib import Path

import click

from tests.kit import vm
from tests.kit.machines.guide import AGENTS, MASTERS, Guide, until
from tests.kit.machines.systemd import Machines, unpack_zookeeper
from tests.vm.run import PYTEST, say, verdict
from tools.release_check.parts import VM_CLUSTER_STAGES as STAGES
from tools.release_check.runner import git

SCRIPT = f"ZOOKEEPER_HOME=/zookeeper {PYTEST} -s -o faulthandler_timeout=0 tests/vm/cluster.py"


def skip_days(days):
    time.clock_settime(time.CLOCK_REALTIME, time.time() + days * 86400)


def test_cluster_survives_expiry_a_long_power_cut_and_the_loss_of_zookeepers_data(tmp_path):
    # systemd enables the cpu controller, which the machines need, only if a unit uses it.
    subprocess.run(["systemctl", "set-property", "system.slice", "CPUWeight=100"], check=True)
    until(lambda: "cpu" in Path("/sys/fs/cgroup/cgroup.subtree_control").read_text().split())
    with Machines(tmp_path, "op", *MASTERS, *AGENTS, "a4") as machines:
        guide = Guide(machines)
        guide.install()
        running = guide.instances()
        vm.begin_stage("renew")
        for _ in range(2):
            old = guide.certificates()
            skip_days(50)
            until(lambda old=old: old.isdisjoint(guide.certificates()))
        guide.wait_until_serving(4)
        assert guide.instances() == running
        vm.begin_stage("power-cut")
        guide.cut_power(lambda: skip_days(100))
        vm.begin_stage("restore")
        guide.rebuild()


def run_stage(stage):
    """Run a stage from its snapshot, and save the machine for the next stage."""
    machine = vm.SavedMachine(vm.CACHE / f"cluster-{git('rev-parse', 'HEAD')[:12]}")
    number = STAGES.index(stage)
    if number == 0:
        # Each machine of another commit takes several GB.
        for directory in vm.CACHE.glob("cluster-*"):
            vm.SavedMachine(directory).remove()
        with vm.Guest() as guest:
            unpack_zookeeper(guest.files / "zookeeper")
            machine.create(guest, SCRIPT)
    elif not machine.has_snapshot(stage):
        remedy = f"make test-vm-cluster STAGE='{' '.join(STAGES[:number])}'"
        raise click.ClickException(f"this commit has no snapshot for {stage}; run: {remedy}")
    following = None if stage == STAGES[-1] else STAGES[number + 1]
    passed, summary = verdict(machine.run(stage if number else None, following, 2 * 3600))
    if not (machine.has_snapshot(following) if following else passed):
        raise click.ClickException(f"stage {stage}: {summary}")
    say(f"stage {stage} passed")
    if not following:
        machine.remove()


@click.command()
@click.argument("stages", nargs=-1, type=click.Choice(STAGES))
def main(stages):
    """Run the given stages, or all of them."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for stage in stages or STAGES:
        run_stage(stage)


if __name__ == "__main__":
    main()
