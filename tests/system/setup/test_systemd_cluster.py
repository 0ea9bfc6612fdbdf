"""The installation guide, followed on machines with a real systemd."""

import pytest

from tests.kit.machines.guide import AGENTS, MASTERS, Guide
from tests.kit.machines.systemd import Machines

pytestmark = [pytest.mark.needs("root", "systemctl", "java"), pytest.mark.extended]


def test_cluster_survives_a_power_cut_and_is_rebuilt_from_an_earlier_backup(tmp_path):
    with Machines(tmp_path, "op", *MASTERS, *AGENTS, "a4") as machines:
        guide = Guide(machines)
        guide.install()
        guide.cut_power()
        guide.rebuild()


def test_one_master_grows_to_three_and_a_master_is_replaced_while_the_service_runs(tmp_path):
    with Machines(tmp_path, "op", *MASTERS, "m4", "a1") as machines:
        guide = Guide(machines)
        guide.follow("One master")
        guide.follow("Add a tenant")
        guide.deploy()
        running = guide.instances()
        guide.follow("Change a setting")
        guide.follow("Three masters and three agents")
        guide.wait_until_serving(1)
        machines["m3"].sh("mesos-py setup master --undo")
        guide.admin("mesos-py setup cluster prod m1 m2 m4")
        for name in ("m1", "m2", "m4"):
            guide.admin(f"scp -p prod/{name}.token root@{name}:")
            machines[name].sh(
                f"mesos-py setup master --join {name}.token --zookeeper /opt/zookeeper"
            )
        assert "m4:5060" in machines["a1"].sh("mesos-py setup agent; cat /etc/mesos-py/agent.conf")
        machines["m1"].power_off()
        guide.wait_until_serving(1)
        assert guide.instances() == running
        assert "mesos-py drain" in machines["a1"].attempt("mesos-py setup agent --undo").stderr
        guide.admin("mesos-py job stop web --wait")
        guide.follow("Remove a host")
        assert guide.admin("mesos-py agents --json") == "[]"
