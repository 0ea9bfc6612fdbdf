"""Set-up steps and sidecars in images."""

import pytest

from tests.kit.agent import cgroup_host
from tests.kit.images import FLAGS, NEEDS
from tests.kit.registry import Registry
from tests.kit.sidecars import IDLE, SidecarContract, apply, awaiting, ended, printed, sandbox_file
from tests.kit.stopping import stopping_host
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture
def registry():
    with Registry() as made:
        yield made


@pytest.fixture
def host(tmp_path, registry):
    with stopping_host(tmp_path, {"image": registry.push("base")}, FLAGS) as made:
        yield made


class TestRunc(SidecarContract):
    pass


@pytest.mark.parametrize("job_has_image", [False, True])
def test_own_image_shares_the_user_volume_and_secret_inode(host, registry, job_has_image):
    facts = "echo $(id -u) $(stat -Lc %i key) $(cat key data/file)"
    config = {"User": "4321", "Cmd": ["sh", "-c", f"echo kept >data/file; {facts}"]}
    host.fields = {"image": registry.push("app", config={"User": "1234"})} if job_has_image else {}
    host.cli("reserve", "a", "--role", "db", "disk:10")
    host.cli("volume", "create", "a", "--disk=10", "--id=v", "--role=db", "--path=data")
    step = {"name": "own", "image": registry.push("tool", config=config)}

    apply(host, b"s,", setup=[step], command=facts, role="db", volume={"id": "v", "path": "data"})

    of_step, of_main = host.output(ended(host))
    assert of_step == of_main
    assert of_main.startswith("1234 " if job_has_image else "0 ")
    assert of_main.endswith(" s,kept")


@pytest.mark.extended
def test_missing_image_of_a_sidecar_fails_the_launch(host, registry):
    apply(host, sidecars=[{"name": "own", "image": f"{registry.address}/absent"}], command="true")

    assert "absent" in ended(host)["message"]


@pytest.mark.extended
@pytest.mark.parametrize("job_has_image", [False, True])
def test_bridged_task_shares_localhost_user_and_limits(here, tmp_path, registry, job_has_image):
    flags = FLAGS | cgroup_host.FLAGS | {"isolation": "cgroups,network,rlimits"}
    image = registry.push("base")
    facts = "echo $(id -u) $(ulimit -n) $(readlink /proc/self/ns/net)"
    fetch = "busybox wget -Y off -qO- http://127.0.0.1:8080/facts"
    with stopping_host(tmp_path, {"image": image} if job_has_image else {}, flags) as host:
        apply(
            host,
            type="service",
            user="nobody",
            network="bridge",
            rlimits={"nofile": 99},
            sidecars=[
                {"name": "web", "image": image, "command": f"{facts} >facts; httpd -fp 8080"}
            ],
            command=f"until {fetch}; do sleep 0.1; done; {facts}; echo main >/dev/stdout; {IDLE}",
            health={"command": fetch, "interval": "1s", "grace": "5m"},
        )
        task = printed(host, "main")
        of_sidecar, of_main, _ = host.output(task)
        assert of_sidecar == of_main
        assert of_main.startswith("65534 99 ")
        assert of_main.encode() in host.cluster.cli("exec", task["task_id"], facts).out
        until(lambda: host.status("pod")["tasks"][0]["ready"])
    assert cgroup_host.remove_all() == []


@pytest.mark.extended
@pytest.mark.parametrize("setup", [[], [{"name": "step", "command": "true"}]])
def test_command_check_enters_a_bridged_network_after_an_agent_restart(here, tmp_path, setup):
    check = 'test -e go && test "$(readlink /proc/self/ns/net)" = "$(cat net)"'
    with stopping_host(tmp_path, {"network": "bridge"}, {"isolation": "network"}) as host:
        command = f"readlink /proc/self/ns/net >net; echo main; {IDLE}"
        health = {"command": check, "interval": "1s", "grace": "5m"}
        apply(host, type="service", setup=setup, command=command, health=health)
        printed(host, "main")

        host.cluster.agents[0].kill()
        sandbox_file(host, "go").touch()
        host.cluster.agents[0].start()

        until(lambda: host.status("pod")["tasks"][0]["ready"])


@pytest.mark.extended
@pytest.mark.parametrize("has_image", [False, True])
def test_only_an_oom_kill_of_a_sidecar_names_the_memory_limit(here, tmp_path, registry, has_image):
    fields = {"image": registry.push("base")} if has_image else {}
    flags = FLAGS | cgroup_host.FLAGS | {"isolation": "cgroups"}
    # The string grows to 256 MB.
    hog = "[ -e once ] && exit 137; : >once; a=x" + "; a=$a$a" * 28
    with stopping_host(tmp_path, fields, flags) as host:
        apply(
            host,
            mem="128MB",
            sidecars=[{"name": "hog", "command": hog}],
            command=f"echo up; {awaiting('done')}",
        )
        printed(host, "up")
        stderr = sandbox_file(host, "stderr")
        until(lambda: stderr.read_text().count("restarting") >= 2)
        sandbox_file(host, "done").touch()
        ended(host)

        first, second, *_ = stderr.read_text().split("restarting")
        assert "out-of-memory kill" in first
        assert "out-of-memory kill" not in second
