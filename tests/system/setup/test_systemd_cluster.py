"""The installation guide, followed on machines with a real systemd."""

import pytest

from mesos_py.security.directory.ca import read_certificate
from tests.kit.machines.guide import AGENTS, MASTERS, Guide, until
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
        until(lambda: '"m4"' in machines["a1"].sh("cat /var/lib/mesos-py/agent/masters.json"))
        assert "m4:5060" in machines["a1"].sh("mesos-py setup agent; cat /etc/mesos-py/agent.conf")
        machines["m1"].power_off()
        guide.wait_until_serving(1)
        assert guide.instances() == running
        assert "mesos-py drain" in machines["a1"].attempt("mesos-py setup agent --undo").stderr
        guide.admin("mesos-py job stop web --wait")
        guide.follow("Remove a host")
        assert guide.admin("mesos-py agents --json") == "[]"


def set_up_masters(guide, *names, options="--zookeeper /opt/zookeeper"):
    for name in names:
        guide.admin(f"scp -p prod/{name}.token root@{name}:")
        guide.machines[name].sh(f"mesos-py setup master --join {name}.token {options} --wait 5m")


def join_agent(guide):
    guide.admin("scp -p prod/agents.token root@a1:")
    guide.machines["a1"].sh("mesos-py setup agent --join agents.token --wait 5m")


def deploy_as_tenant(guide):
    """Run alice's service on a1, copy her identity to `laptop`, and return the processes."""
    join_agent(guide)
    guide.machines["a1"].sh("useradd alice")
    guide.admin("mesos-py security issue prod user alice --run-as alice --apply")
    guide.admin("cp -r prod/alice laptop")
    guide.deploy()
    return guide.instances()


def wait_for_tenant(guide):
    guide.wait_until_serving(1)
    assert "alice" in guide.own.sh("mesos-py --identity laptop run --cpus 0.1 id")


def revoke_once_renewed(guide, *lost):
    """Revoke former masters as soon as the agent has a certificate from another master."""
    path = guide.machines["a1"].root / "etc/mesos-py/agent/cert.pem"
    until(lambda: all(f"masters/{each}" not in str(read_certificate(path).issuer) for each in lost))
    for name in lost:
        guide.admin(f"mesos-py security revoke prod masters/{name} --apply")


def test_agent_and_tenant_follow_growth_and_the_loss_of_two_masters_and_then_of_all(tmp_path):
    with Machines(tmp_path, "op", *MASTERS, "m4", "m5", "m6", "a1") as machines:
        guide = Guide(machines)
        guide.admin("mesos-py setup cluster prod m1")
        set_up_masters(guide, "m1", options="")
        running = deploy_as_tenant(guide)
        guide.admin("mesos-py setup cluster prod m1 m2 m3")
        set_up_masters(guide, *MASTERS)
        wait_for_tenant(guide)
        machines["m1"].power_off()
        machines["a1"].sh("systemctl restart mesos-py-agent")
        wait_for_tenant(guide)

        machines["m3"].power_off()
        guide.admin("mesos-py setup cluster prod m2 m4 m5 --replace-lost")
        with pytest.raises(AssertionError, match="set up m2 with its new token first"):
            set_up_masters(guide, "m4")
        set_up_masters(guide, "m2", "m4", "m5")
        revoke_once_renewed(guide, "m1", "m3")
        wait_for_tenant(guide)
        assert guide.instances() == running

        guide.admin("mesos-py registry backup saved.backup")
        for name in ("m2", "m4", "m5"):
            machines[name].power_off()
        guide.admin("mesos-py setup cluster prod m6 --replace-lost")
        set_up_masters(guide, "m6", options="")
        guide.admin("mesos-py registry restore saved.backup; mesos-py security apply prod")
        join_agent(guide)
        guide.admin("cp prod/alice/defaults.json laptop")
        revoke_once_renewed(guide, "m2", "m4", "m5")
        wait_for_tenant(guide)
        assert guide.instances() == running


def test_master_with_a_new_address_takes_part_in_the_next_election(tmp_path):
    with Machines(tmp_path, "op", *MASTERS, "a1") as machines:
        guide, old, new = Guide(machines), "192.0.2.2", "192.0.2.200"
        guide.admin(f"mesos-py setup cluster prod m1 m2 m3 --alias {new}")
        set_up_masters(guide, *MASTERS)
        running = deploy_as_tenant(guide)
        machines["m1"].sh(f"ip address del {old}/24 dev eth0; ip address add {new}/24 dev eth0")
        for each in machines.values():
            each.sh(f"sed -i 's/^{old} /{new} /' /etc/hosts")
        machines["m1"].sh("mesos-py setup master --wait 5m")
        assert f'advertise-ip = "{new}"' in machines["m1"].sh("cat /etc/mesos-py/master.conf")
        # m2 leads the ensemble, because it had the higher ID of the first two servers.
        machines["m2"].power_off()
        wait_for_tenant(guide)
        assert "a1" in guide.admin(f"mesos-py agents --master {new}:5060")
        assert guide.instances() == running
