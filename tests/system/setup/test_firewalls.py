"""`setup hosts` on servers whose ufw allows only SSH."""

import re
import shutil
from pathlib import Path

import pytest

from tests.kit.machines.lab import NEEDS, Lab

pytestmark = [pytest.mark.needs(*NEEDS, "ufw"), pytest.mark.extended]

SETUP = "mesos-py-*/bin/mesos-py setup hosts gpu1 gpu2 --wait 30s"


def enable_ufw(lab, host):
    defaults = re.sub("IPT_SYSCTL=.*", "IPT_SYSCTL=", Path("/etc/default/ufw").read_text())
    lab.write(host, "etc/default/ufw", defaults)
    for name in ("protocols", "services"):
        shutil.copy(f"/etc/{name}", lab[host].root / "etc")
    lab[host].sh(
        "umount $(realpath /usr/bin/python3); mkdir -p /etc/ufw/applications.d /etc/alternatives; "
        "for name in iptables ip6tables; do for tool in '' -restore -save; do "
        "ln -sf /usr/sbin/$name-nft$tool /etc/alternatives/$name$tool; done; done; "
        "cp /usr/share/ufw/ufw.conf /usr/share/ufw/iptables/*.rules /etc/ufw; "
        "ufw allow 22/tcp; ufw --force enable"
    )


def test_rules_that_a_failed_setup_prints_let_the_next_one_succeed(tmp_path, archive):
    with Lab(tmp_path, archive, "gpu1", "gpu2") as lab:
        for host in ("gpu1", "gpu2"):
            enable_ufw(lab, host)
        lab.sh("ops", "tar xf mesos-py-*.tar.gz")
        errors = lab.attempt("ops", SETUP).stderr
        assert "check that its firewall allows TCP port 5050" in errors
        rules = dict(re.findall(r"runs ufw, .* On (\w+), run `(.*)`", errors))
        assert rules.keys() == {"gpu1", "gpu2"}
        for host, command in rules.items():
            lab.sh("ops", command, on=host)
        lab["gpu1"].sh("ufw allow 5060/tcp")
        assert "The cluster is ready" in lab.sh("ops", SETUP)
        report = lab.sh("ops", "mesos-py-*/bin/mesos-py --identity mesos-py-cluster/admin doctor")
        assert re.search(r"ok +network +3 passed", report)
