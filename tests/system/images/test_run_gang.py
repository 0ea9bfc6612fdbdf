"""`mesos-py run` with a gang, a private image and devices at once."""

import pytest

from tests.kit.cluster import Cluster
from tests.kit.devices import FakeDevices
from tests.kit.images import FLAGS, NEEDS
from tests.kit.registry import Registry

pytestmark = pytest.mark.needs(*NEEDS)

SCRIPT = """#!/bin/sh
if [ "$RANK" = 0 ]; then
    nc -l -p "$MASTER_PORT"
else
    until nc "$MASTER_ADDR" "$MASTER_PORT"; do sleep 0.1; done
fi
echo "$LOCAL_RANK" /dev/fake-*[01]
"""


@pytest.mark.parametrize(("name", "option"), [("gpus", "--gpus=1"), ("tpus", "--resource=tpus=1")])
def test_members_in_a_private_image_connect_and_get_one_device_each(tmp_path, name, option):
    devices = FakeDevices(tmp_path / "devices", 2, name)
    flags = {"devices": f"{name}={devices.kind}", "cdi_spec_dirs": str(devices.spec_dir)}
    (tmp_path / "member.sh").write_text(SCRIPT)
    (tmp_path / "member.sh").chmod(0o755)
    with Registry({"alice": "secret"}) as registry, Cluster(tmp_path) as cluster:
        cluster.start_agent(hostname="127.0.0.1", **FLAGS, **flags)
        image = registry.push("private", config={"WorkingDir": "/etc"})
        (tmp_path / "config.json").write_bytes(registry.credentials("alice"))
        run = "run", "--torch", "-n", "2", option, "--no-prefix", "--image", image
        ended = cluster.cli(
            *run, "--registry-config", "config.json", "--upload", "member.sh", "./member.sh"
        )
        assert ended.code == 0, ended
        assert sorted(ended.out.decode().splitlines()) == [f"0 /dev/fake-{name}{n}" for n in (0, 1)]
        assert cluster.cli(*run, "--containerizer", "runc", "true").code == 4
