"""Containers on runc, on one agent that isolates users."""

import hashlib
import os
import random
import stat
import subprocess
from pathlib import Path

import pytest

import mesos_py
from mesos_py import Resources, health_command, image_container
from mesos_py.builders import volumes
from mesos_py.model.task_states import TASK_FAILED, TASK_FINISHED, TASK_KILLED, TASK_RUNNING
from mesos_py.operator import OperatorClient
from mesos_py.v1 import types_pb2 as pb
from tests.kit.cluster import ON
from tests.kit.images import NEEDS, image_host
from tests.kit.registry import Registry
from tests.kit.terminal import Terminal, assert_interactive_shell
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture(scope="module")
def shared_host(tmp_path_factory):
    flags = {"isolate_users": ON, "enforce_container_disk_quota": ON}
    flags |= {"isolation": "cgroups,disk,rlimits,threads", "container_disk_watch_interval": "1s"}
    with image_host(tmp_path_factory.mktemp("images"), **flags) as made:
        yield made


@pytest.fixture
def host(shared_host):
    yield shared_host
    shared_host.assert_clean()


def test_image_supplies_entry_point_variables_directory_and_user(host):
    script = 'echo "$0 $A $B $PWD $(id -u)"'
    config = {"Entrypoint": ["sh", "-c", script], "Env": ["PATH=/bin", "A=image", "B=image"]}
    image = host.registry.push("app", config=config | {"WorkingDir": "/app", "User": "nobody"})
    output = host.output(["word"], image_container(image), env={"B": "task"})
    assert output == "word image task /app 65534\n"


def test_thread_count_defaults_to_the_tasks_cpus(host):
    assert host.output("echo $OMP_NUM_THREADS", cpus=3) == "3\n"


def test_task_without_a_command_runs_that_of_the_image(host):
    image = host.registry.push("default", config={"Cmd": ["echo", "default"]})
    host.framework.revive()
    offer = host.framework.gather("cpus:8")
    task = host.framework.task("unused", offer, container=image_container(image))
    task.command.CopyFrom(pb.CommandInfo(shell=False))
    host.framework.driver.launch_tasks(offer, task, filters=0)
    host.framework.status(task.task_id.value, TASK_FINISHED)
    assert host.read(task.task_id.value) == "default\n"


def test_writes_to_the_image_are_private(host):
    host.output("echo changed > /etc/group; rm /bin/ls")
    assert host.output("head -1 /etc/group; ls /bin/ls") == "root:x:0:\n/bin/ls\n"


def test_tenant_gets_its_user_secrets_and_shared_memory_but_no_privileges(host):
    script = "id -u; cat /run/key; grep -E 'CapEff|NoNewPrivs' /proc/self/status | cut -f2; "
    script += "df -m /dev/shm | awk 'END {print $2}'; touch made; echo $PWD > /dev/stdout"
    output = host.output(script, user="nobody", mem=200, secret_files={"/run/key": "key\n"})
    assert output.split() == ["65534", "key", "0" * 16, "1", "200", "/mnt/mesos/sandbox"]


@pytest.mark.parametrize(("user", "image_user"), [("nobody", ""), (None, "1234:99")])
def test_non_root_user_can_write_its_sandbox_and_read_its_secrets(host, user, image_user):
    config = {"User": image_user, "WorkingDir": "/mnt/mesos/sandbox/out"}
    container = image_container(host.registry.push(f"user:{user}", config=config))
    script = "touch a ../b ../keys/c && cat ../keys/k"
    assert host.output(script, container, user=user, secret_files={"keys/k": "key"}) == "key"


def test_tenant_has_a_name_and_a_home_in_the_task_and_in_exec(host):
    files = {"etc/passwd": Path("/absent"), "home/app/.cache/": ""}
    config = {"Env": ["PATH=/bin", "HOME=/home/app"], "WorkingDir": "/w", "Volumes": {"/v": {}}}
    container = image_container(host.registry.push("home", files=files, config=config))
    script = "touch ~/.cache/a ~/.ssh/b /w/c /v/d && echo $(id -un) ~; "
    script += "grep Seccomp: /proc/self/status"
    secrets = {"/home/app/.ssh/key": "key"}
    task = host.launch(f"{script}; sleep 600", container, user="nobody", secret_files=secrets)
    host.framework.status(task, TASK_RUNNING)
    until(lambda: "Seccomp" in host.read(task))
    ended = host.cluster.cli("exec", task, script)
    host.framework.driver.kill_task(task)
    assert host.read(task) == ended.out.decode() == "nobody /home/app\nSeccomp:\t2\n"


def test_image_user_owns_its_uploads_without_the_root_group(host):
    (project := host.cluster.directory / "project").mkdir()
    (project / "settings").touch(0o600)
    image = host.registry.push("numeric", config={"User": "1234:4321"})
    script = "cat project/settings && touch project/out top && id -un && id -Gn"
    ended = host.cluster.cli("run", "--image", image, "--upload", "project", script)
    assert ended.out.split() == [b"user1234", b"group4321", b"mesos-sandbox"], ended


def test_container_has_its_own_host_files_and_takes_docker_ulimits(host):
    container = image_container(host.image, hostname="box", volumes=["volume:cache:/d"])
    container.docker.parameters.add(key="ulimit", value="memlock=32768")
    script = "echo '127.0.0.9 added-by-task' >> /etc/hosts && touch /d/f && "
    script += "cat /etc/hostname /proc/interrupts && ulimit -l"
    assert host.output(script, container) == "box\n32\n"
    assert "added-by-task" not in Path("/etc/hosts").read_text()
    assert (host.agent.work_dir / "named-volumes/cache/f").exists()


def test_unlimited_memlock_is_granted_to_a_tenant_if_the_agent_can_raise_limits(host):
    container = image_container(host.image)
    container.rlimit_info.rlimits.add(type="RLMT_MEMLOCK")
    if subprocess.run(["sh", "-c", "ulimit -l unlimited"], check=False).returncode:
        assert "RLMT_MEMLOCK" in host.failure("true", container, user="nobody")
    else:
        assert host.output("ulimit -l", container, user="nobody") == "unlimited\n"


def test_volume_below_dev_shares_devices_with_the_permissions_of_the_host(host):
    for name, mode in (("uverbs0", 0o666), ("umad0", 0o600)):
        os.mknod(host.shared / name, stat.S_IFCHR, os.makedev(1, 5))
        (host.shared / name).chmod(mode)
    container = image_container(host.image, volumes=[f"{host.shared}:/dev/infiniband"])
    script = "for n in uverbs0 umad0; do head -c3 /dev/infiniband/$n | wc -c; done"
    assert host.output(script, container, user="nobody") == "3\n0\n"


def test_task_variables_do_not_reach_runc(host):
    task = host.launch("sleep 600", env={"LD_PRELOAD": "/own.so"}, user="nobody")
    host.framework.status(task, TASK_RUNNING)
    on_host = [each for each in host.processes() if each.name() == "runc"]
    assert ["LD_PRELOAD" in each.environ() for each in on_host] == [False]
    host.framework.driver.kill_task(task)


def test_host_paths_honour_their_mode_and_expose_no_devices(host):
    os.mknod(host.shared / "zero", stat.S_IFCHR | 0o666, os.makedev(1, 5))
    mounts = [f"{host.shared}:/rw", f"{host.shared}:/ro:ro"]
    script = "echo 1 > /rw/f; cat /ro/f; touch /ro/g || echo 2; head -c1 /rw/zero || echo 3; "
    script += "mknod /dev/own c 1 5 || echo 4"
    assert host.output(script, image_container(host.image, volumes=mounts)).split() == list("1234")


@pytest.mark.parametrize(
    ("path", "problem"),
    [
        ("../a", "is not below this agent's --image-host-paths"),
        ("absent", "cannot be mounted: No such file"),
        ("link/passwd", "leads through a symbolic link"),
    ],
)
def test_unusable_host_path_fails_with_its_field(host, path, problem):
    (host.shared / "link").unlink(missing_ok=True)
    (host.shared / "link").symlink_to("/etc")
    container = image_container(host.image, volumes=[f"{host.shared}/{path}:/x"])
    message = host.failure("true", container)
    assert "container.volumes[0].host_path" in message
    assert problem in message


def test_container_that_runc_cannot_start_fails_without_running(host):
    image = host.registry.push("broken", config={"WorkingDir": "/etc/passwd"})
    task = host.launch("true", image_container(image))
    status = host.framework.status(task, TASK_FAILED)
    assert status.reason == pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
    assert "not a directory" in status.message
    assert host.framework.states(task) == ["STARTING", "FAILED"]


def test_check_exec_and_sigterm_reach_the_container(host):
    health = health_command(
        "test -e /$NAME", env={"NAME": "ok"}, delay_s=0, interval_s=0.3, grace_s=600
    )
    script = "(trap 'sleep 0.2; echo stopping; exit' TERM; echo up;"
    script += " while :; do sleep 1; done) & wait"
    task = host.launch(script, health=health, env={"A": "task"}, kill_grace_s=600)
    host.framework.status(task, TASK_RUNNING)
    until(lambda: host.read(task))
    command = "test -e /dev/init && touch /ok; echo $A $PWD; sleep 600 & exit 5"
    # Under emulation, runc can need more than the default timeout to start the command.
    ended = host.cluster.cli("exec", "--timeout=2m", task, command)
    assert (ended.code, ended.out) == (5, b"task /mnt/mesos/sandbox\n"), ended
    host.framework.status(task, TASK_RUNNING, lambda status: status.healthy)
    host.framework.driver.kill_task(task)
    host.framework.status(task, TASK_KILLED)
    assert host.read(task) == "up\nstopping\n"


@pytest.mark.extended
def test_check_that_times_out_leaves_no_process(host):
    script = "sleep 500 & echo $! > pid; wait"
    # The check must get as far as writing its pid, even in an emulated machine.
    health = health_command(script, delay_s=0, interval_s=0.1, timeout_s=10, grace_s=600)
    wait = "until pid=$(grep . pid); do sleep 0.1; done; while kill -0 $pid; do sleep 0.1; done"
    assert host.output(f"{wait}; echo gone", health=health) == "gone\n"


@pytest.mark.extended
def test_private_image_needs_credentials_even_when_cached(host):
    with Registry({"ann": "ann's password"}) as private:
        image, config = private.push("private"), private.credentials("ann")
        assert host.output("echo in", image_container(image, registry_config=config)) == "in\n"
        assert image in host.failure("true", image_container(image))
    with OperatorClient(host.cluster.address) as operator:
        listed = b"".join(each.SerializeToString() for each in operator.tasks())
    assert image.encode() in listed
    assert config not in listed


@pytest.mark.extended
def test_sandbox_path_inside_a_persistent_volume_persists(host):
    disk = mesos_py.reserved_for(Resources.of(disk=10), "ml")
    volume = volumes.volume_on(disk, "v", "data")
    host.framework.revive()
    offer = host.framework.gather("cpus:8;disk:500")
    container = image_container(host.image, volumes=["data/db:/var/db"])
    task = host.framework.task(
        "echo kept > /var/db/f", offer, resources=volume, container=container
    )
    operations = [
        mesos_py.reserve(Resources.of(disk=10), "ml"),
        volumes.create_volume(disk, "v", "data"),
    ]
    host.framework.driver.accept_offers(offer, [*operations, mesos_py.launch(task)], filters=0)
    host.framework.status(task.task_id.value, TASK_FINISHED)
    assert (host.agent.work_dir / "volumes/roles/ml/v/db/f").read_text() == "kept\n"


@pytest.mark.extended
def test_memory_limit_applies_and_is_visible(host):
    script = "cd /sys/fs/cgroup; cat memory.max || cat memory/memory.limit_in_bytes"
    assert int(host.output(script)) == 64 << 20
    assert "Memory limit exceeded" in host.failure("tail /dev/zero")


@pytest.mark.extended
def test_writes_to_the_image_count_against_disk(host):
    script = "head -c 3000000 /dev/urandom > /big; sleep 600"
    assert "exceeds quota" in host.failure(script, resources=Resources.of(disk=1))


def test_run_uses_runc_with_uploads_stdin_and_rlimits(host):
    (host.cluster.directory / "head").write_bytes(b"head")
    data = random.Random(1).randbytes(3_000_000)
    options = "-i", "--image", host.image, "--upload", "head", "--rlimit", "nofile=77"
    ended = host.cluster.cli(
        "run", *options, "ulimit -n; cat head - | sha256sum; exit 3", input=data
    )
    assert ended.code == 3, ended
    assert ended.out.decode().split() == ["77", hashlib.sha256(b"head" + data).hexdigest(), "-"]


@pytest.mark.extended
def test_run_with_a_terminal_gives_an_interactive_shell(host):
    assert_interactive_shell(host.cluster.address, "--image", host.image)


@pytest.mark.extended
def test_exec_with_a_terminal_runs_as_the_task_user(host):
    task = host.launch("sleep 600", user="nobody")
    host.framework.status(task, TASK_RUNNING)
    with Terminal(host.cluster.address, "exec", "-it", task, "sh") as terminal:
        terminal.expect("$ ")
        terminal.type("echo $(tty) $(id -u)\r")
        terminal.expect("/dev/pts/0 65534\r\n")
    host.framework.driver.kill_task(task)
