"""Translation of a container spec into dockerd's create request."""

import pytest

from agent.containers.docker.request import CreateRequest, MountPoint, Ulimit
from agent.containers.docker.settings import Dockerd, DockerSettings
from agent.containers.docker.translate import HostContext, create_request, sandbox_directories
from agent.core.state.volume_mounts import VolumeKey, VolumeMount
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.docker_tasks import Docker, container_info, container_spec

PLACE = HostContext("/srv", 1001, 1002, (1002, 20), "/srv/docker/socket")
SANDBOX = MountPoint("/srv/agents/A1/runs/c1", "/mnt/mesos/sandbox")
PORTS = Resources.of([(31000, 31009)], cpus=1, mem=64)


def request(spec=None, *, dockerd: Dockerd | None = None, **settings) -> CreateRequest:
    made = DockerSettings(**settings)
    return create_request(spec or container_spec(), PLACE, made, dockerd or Dockerd())


def of_container(container: pb.ContainerInfo, resources=PORTS, **settings) -> CreateRequest:
    return request(container_spec(container=container, resources=resources), **settings)


def refusal(container: pb.ContainerInfo, **settings) -> str:
    with pytest.raises(InvalidValue) as caught:
        of_container(container, **settings)
    return f"{caught.value.field}: {caught.value.reason}"


# ---- What is always there -----------------------------------------------------------------


def test_docker_create_request_has_the_container_name_id_labels_and_sandbox_mount():
    made = request()
    assert (made.name, made.image) == ("mesos-c1", "tiny:1")
    assert made.config["labels"] == {
        "mesos_py.agent_id": "A1",
        "mesos_py.framework_id": "F1",
        "mesos_py.executor_id": "c1",
        "mesos_py.container_id": "c1",
        "mesos_py.sandbox": "agents/A1/runs/c1",
    }
    assert made.mounts == [SANDBOX]


def test_docker_environment_has_mesos_variables_that_the_framework_can_override():
    spec = container_spec()
    spec.environment |= {"MESOS_TASK_ID": "t"}
    spec.command_environment = {"MESOS_TASK_ID": "mine"}
    environment = request(spec).config["environment"]
    assert environment == {
        "MESOS_SANDBOX": "/mnt/mesos/sandbox",
        "MESOS_CONTAINER_NAME": "mesos-c1",
        "MESOS_TASK_ID": "mine",
        "TINI_KILL_PROCESS_GROUP": "1",
    }


def test_custom_executor_in_docker_gets_the_agents_socket_mounted():
    spec = container_spec()
    spec.environment["MESOS_PY_EXECUTOR_ENDPOINT"] = "unix:/srv/executors.sock"
    spec.environment["MESOS_AGENT_ENDPOINT"] = "10.0.0.1:5051"
    made = request(spec)
    environment = made.config["environment"]
    assert environment["MESOS_PY_EXECUTOR_ENDPOINT"] == "unix:/mnt/mesos/agent/executors.sock"
    assert environment["MESOS_AGENT_ENDPOINT"] == "10.0.0.1:5051"
    assert MountPoint("/srv/docker/socket", "/mnt/mesos/agent", read_only=True) in made.mounts


def test_container_init_process_is_not_requested_if_dockerd_lacks_one():
    made = request(container_spec("exec server"), dockerd=Dockerd(has_init=False))
    assert made.host["init"] is False
    assert "TINI_KILL_PROCESS_GROUP" not in made.config["environment"]
    assert made.config["command"] == ["-c", "exec server"]


def test_shell_command_replaces_the_image_entrypoint():
    made = request(container_spec("echo $X"))
    assert made.config["entrypoint"] == ["/bin/sh"]
    # Behind the init process, the trap makes the shell wait for its command when both get SIGTERM.
    assert made.config["command"] == [
        "-c",
        "trap 'set -- $(($? ? $? : 143)); wait; exit $1' TERM; echo $X",
    ]


@pytest.mark.parametrize(
    ("value", "arguments", "words"),
    [("prog", ["a", "b"], ["prog", "a", "b"]), ("", ["a"], ["a"]), ("", [], None)],
)
def test_non_shell_command_becomes_arguments_of_the_image_entrypoint(value, arguments, words):
    command = pb.CommandInfo(shell=False, value=value, arguments=arguments)
    config = request(container_spec(command=command)).config
    assert "entrypoint" not in config
    assert config.get("command") == words


def test_image_user_is_overridden_only_if_the_command_names_a_user():
    assert "user" not in request().config
    made = request(container_spec(command=pb.CommandInfo(value="id", user="u")))
    assert made.config["user"] == "1001:1002"
    assert made.host["group_add"] == ["1002", "20"]


def test_empty_image_name_is_rejected():
    assert refusal(container_info(image="")) == "container.docker.image: must name an image"


# ---- Limits -----------------------------------------------------------------------------------


def test_docker_cpu_shares_and_memory_limits_follow_the_resources():
    host = request(container_spec(resources=Resources.of(cpus=0.5, mem=100))).host
    limits = {name: host.get(name) for name in ("cpu_shares", "mem_limit", "memswap_limit")}
    assert limits == {"cpu_shares": 512, "mem_limit": 100 << 20, "memswap_limit": 100 << 20}
    assert "cpu_quota" not in host


@pytest.mark.parametrize(
    ("mem", "parameters", "expected_mb"),
    [(4096, [], 4096), (32, [], 64), (4096, [("shm-size", "1g")], 1024)],
)
def test_dev_shm_is_as_large_as_the_memory_unless_the_task_sets_it(mem, parameters, expected_mb):
    container = container_info()
    container.docker.parameters.extend(pb.Parameter(key=k, value=v) for k, v in parameters)
    made = of_container(container, Resources.of(cpus=1, mem=mem))
    assert made.host["shm_size"] == expected_mb << 20


def test_task_may_lower_but_not_raise_the_agents_pids_limit():
    assert request(pids_limit=100).host["pids_limit"] == 100
    fewer, more, endless = container_info(), container_info(), container_info()
    fewer.docker.parameters.add(key="pids-limit", value="10")
    more.docker.parameters.add(key="pids-limit", value="101")
    endless.docker.parameters.add(key="pids-limit", value="-1")
    assert of_container(fewer, pids_limit=100).host["pids_limit"] == 10
    assert of_container(more).host["pids_limit"] == 101
    for each in (more, endless):
        text = "container.docker.parameters.pids-limit: must be 1 to 100 on this agent"
        assert refusal(each, pids_limit=100) == text


@pytest.mark.parametrize(
    ("driver", "parent"),
    [
        ("cgroupfs", "/mesos_py/A1-S0"),
        ("systemd", "mesos_py-A1\\x2dS0.slice"),
    ],
)
def test_docker_cgroup_parent_carries_the_full_id_of_the_agent(driver, parent):
    spec = container_spec(agent_id="A1-S0")
    dockerd = Dockerd(cgroup_driver=driver)
    assert request(spec, dockerd=dockerd, cgroup_root="mesos_py").host["cgroup_parent"] == parent
    assert request(spec, dockerd=dockerd).host["cgroup_parent"] is None


def test_rlimits_are_translated_to_docker_ulimits():
    container = container_info()
    kinds = pb.RLimitInfo.RLimit
    container.rlimit_info.rlimits.add(type=kinds.RLMT_NOFILE, soft=10, hard=20)
    container.rlimit_info.rlimits.add(type=kinds.RLMT_CORE)
    assert of_container(container).ulimits == [Ulimit("nofile", 10, 20), Ulimit("core", -1, -1)]


@pytest.mark.parametrize(
    ("rlimit", "reason"),
    [
        ({"type": pb.RLimitInfo.RLimit.RLMT_AS}, ".type: is not supported by Docker"),
        ({"type": 99}, ".type: is not supported by Docker"),
        (
            {"type": pb.RLimitInfo.RLimit.RLMT_CPU, "soft": 1},
            ": must have both soft and hard, or neither",
        ),
        (
            {"type": pb.RLimitInfo.RLimit.RLMT_CPU, "soft": 2, "hard": 1},
            ".soft: is over the hard limit 1",
        ),
    ],
)
def test_rlimits_that_docker_cannot_set_are_refused(rlimit, reason):
    container = container_info()
    container.rlimit_info.rlimits.add(**rlimit)
    assert refusal(container) == f"container.rlimit_info.rlimits[0]{reason}"


# ---- Volumes ----------------------------------------------------------------------------------


def test_persistent_volumes_become_docker_mounts_with_relative_paths_in_the_sandbox():
    key = VolumeKey("ads/x", "v1")
    spec = container_spec()
    spec.volumes = [VolumeMount(key, "data"), VolumeMount(key, "/d/", read_only=True)]
    kept = "/srv/volumes/roles/ads x/v1"
    assert request(spec).mounts == [
        SANDBOX,
        MountPoint(kept, "/mnt/mesos/sandbox/data"),
        MountPoint(kept, "/d", read_only=True),
    ]


def test_mount_target_with_a_double_leading_slash_is_still_a_duplicate():
    spec = container_spec()
    keys = [VolumeKey("ads", name) for name in ("v1", "v2")]
    spec.volumes = [VolumeMount(keys[0], "/d"), VolumeMount(keys[1], "//d")]
    with pytest.raises(InvalidValue, match="is already mounted"):
        request(spec)


def test_two_persistent_volumes_at_the_same_path_are_rejected():
    spec = container_spec()
    spec.volumes = [VolumeMount(VolumeKey("ads", name), "data") for name in ("v1", "v2")]
    with pytest.raises(InvalidValue, match="is already mounted"):
        request(spec)


def test_docker_volumes_become_mounts_with_relative_paths_in_the_sandbox():
    container = container_info()
    container.volumes.add(host_path="/data:1", container_path="/d", mode=pb.Volume.RO)
    container.volumes.add(host_path="a/./b", container_path="c", mode=pb.Volume.RW)
    assert of_container(container).mounts == [
        SANDBOX,
        MountPoint("/data:1", "/d", read_only=True),
        MountPoint("/srv/agents/A1/runs/c1/a/b", "/mnt/mesos/sandbox/c"),
    ]
    assert sandbox_directories(container) == [("a", "b")]


@pytest.mark.parametrize(
    ("volume", "refused"),
    [
        ({"host_path": "/x", "container_path": "/y"}, "mode: must be RW or RO"),
        (
            {"host_path": "/x", "container_path": "", "mode": 1},
            "container_path: must be a path in the container",
        ),
        (
            {"host_path": "/x", "container_path": "a/../../b", "mode": 1},
            "container_path: must be a path in the container",
        ),
        ({"container_path": "/y", "mode": 1}, "host_path: must be a host path"),
        (
            {"host_path": "../up", "container_path": "/y", "mode": 1},
            "host_path: must be an absolute path, or one beneath the sandbox",
        ),
        (
            {"host_path": "/x", "container_path": "/mnt/mesos/sandbox", "mode": 1},
            "container_path: is already mounted",
        ),
    ],
)
def test_invalid_docker_volumes_are_rejected_naming_the_field(volume, refused):
    container = container_info()
    container.volumes.add(**volume)
    assert refusal(container) == f"container.volumes[0].{refused}"


def test_relative_host_path_escaping_the_sandbox_is_rejected():
    container = container_info()
    container.volumes.add(host_path="a/../../b", container_path="/y", mode=pb.Volume.RW)
    with pytest.raises(InvalidValue, match="beneath the sandbox"):
        sandbox_directories(container)


# ---- Networks ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("network", "mode"),
    [(Docker.HOST, "host"), (Docker.BRIDGE, "bridge"), (Docker.NONE, "none"), (0, "host")],
)
def test_docker_network_mode_follows_the_request_and_defaults_to_host(network, mode):
    assert of_container(container_info(network)).host["network_mode"] == mode


def test_docker_user_network_requires_exactly_one_name_in_network_infos():
    container = container_info(Docker.USER)
    text = "container.network_infos: must name exactly one Docker network for USER"
    assert refusal(container) == text
    container.network_infos.add(name="blue")
    assert of_container(container).host["network_mode"] == "blue"
    container.network_infos.add(name="green")
    assert refusal(container) == text


def test_docker_network_name_is_rejected_unless_the_mode_is_user():
    container = container_info(Docker.BRIDGE)
    container.network_infos.add(name="blue")
    assert refusal(container) == ("container.network_infos.name: requires network USER, not BRIDGE")


def test_hostname_is_applied_on_bridge_and_rejected_on_host_network():
    container = container_info(Docker.BRIDGE)
    container.hostname = "h"
    assert of_container(container).config["hostname"] == "h"
    container.docker.network = Docker.HOST
    assert refusal(container).startswith("container.hostname: cannot be given")


def mapped(*mappings: tuple[int, int, str], network=Docker.BRIDGE) -> pb.ContainerInfo:
    container = container_info(network)
    for host_port, container_port, protocol in mappings:
        container.docker.port_mappings.add(
            host_port=host_port, container_port=container_port, protocol=protocol or None
        )
    return container


def test_port_mappings_become_docker_port_bindings():
    made = of_container(mapped((31000, 80, ""), (31001, 80, "TCP"), (31000, 53, "udp")))
    assert made.host["port_bindings"] == {"80/tcp": [31000, 31001], "53/udp": [31000]}
    assert made.config["ports"] == [(80, "tcp"), (53, "udp")]


@pytest.mark.parametrize(
    ("container", "refused"),
    [
        (mapped((31010, 80, "")), "[0].host_port: is not among the ports allocated to the task"),
        (mapped((0, 80, "")), "[0].host_port: is not among the ports allocated to the task"),
        (mapped((31000, 0, "")), "[0].container_port: is not a valid port"),
        (mapped((31000, 65536, "")), "[0].container_port: is not a valid port"),
        (mapped((31000, 80, "icmp")), "[0].protocol: must be tcp, udp or sctp"),
        (mapped((31000, 80, ""), (31000, 81, "tcp")), "[1].host_port: is mapped twice"),
        (mapped((31000, 80, ""), network=Docker.HOST), ": require network BRIDGE or USER"),
        (mapped((31000, 80, ""), network=Docker.NONE), ": require network BRIDGE or USER"),
    ],
)
def test_invalid_or_unallocated_port_mappings_are_rejected(container, refused):
    assert refusal(container) == f"container.docker.port_mappings{refused}"


def test_port_mappings_in_network_infos_are_rejected_not_ignored():
    container = container_info(Docker.BRIDGE)
    container.network_infos.add().port_mappings.add(host_port=31000, container_port=80)
    assert "are in container.docker.port_mappings" in refusal(container)


# ---- Privileges --------------------------------------------------------------------------------


def test_privileged_container_requires_a_privileged_agent():
    container = container_info(privileged=True)
    assert refusal(container) == (
        "container.docker.privileged: this agent does not allow privileged containers"
    )
    assert of_container(container, privileged=True).host["privileged"] is True


def test_joining_the_network_of_a_container_needs_a_privileged_agent():
    container = container_info(network=Docker.USER)
    container.network_infos.add(name="container:other")
    assert refusal(container).startswith("container.network_infos.name: this agent does not allow")
    assert of_container(container, privileged=True).host["network_mode"] == "container:other"


def with_named_volume(name: str, driver: str = "", **options: str) -> pb.ContainerInfo:
    container = container_info()
    source = container.volumes.add(container_path="/data/", mode=pb.Volume.RO).source
    source.type = source.DOCKER_VOLUME
    source.docker_volume.name, source.docker_volume.driver = name, driver
    for key, value in options.items():
        source.docker_volume.driver_options.parameter.add(key=key, value=value)
    return container


def test_a_docker_volume_keeps_its_driver_and_options():
    mounts = of_container(with_named_volume("v", "rbd", size="5")).mounts
    assert mounts == [SANDBOX, MountPoint("v", "/data", True, "rbd", (("size", "5"),))]


@pytest.mark.parametrize("name", ["", "/etc", "a\0"])
def test_invalid_docker_volume_name_is_rejected(name):
    assert refusal(with_named_volume(name)).endswith("name: is not a valid volume name")


def test_local_docker_volume_on_a_device_needs_a_privileged_agent():
    container = with_named_volume("v", device="/dev/sdb")
    assert "allows privileged containers" in refusal(container)
    assert len(of_container(container, privileged=True).mounts) == 2


def test_an_empty_tty_info_gives_a_terminal_without_a_size():
    container = container_info()
    container.tty_info.SetInParent()
    made = of_container(container)
    assert (made.config["tty"], made.window) == (True, None)


def test_without_switch_user_a_docker_container_runs_as_the_images_user():
    spec = container_spec()
    spec.command.user = "nobody"
    assert "user" not in request(spec, switch_user=False).config


def test_isolate_users_flag_rejects_docker_user_overrides_and_sandbox_relative_mounts():
    made = request(isolate_users=True)
    assert (made.config["user"], made.host["security_opt"]) == ("1001:1002", ["no-new-privileges"])
    as_root, relative = container_info(), container_info()
    as_root.docker.parameters.add(key="u", value="0")
    relative.volumes.add(host_path="data", container_path="/data", mode=pb.Volume.RW)
    for container in (as_root, relative):
        assert "--isolate-users" in refusal(container, isolate_users=True)
        assert "security_opt" not in of_container(container).host


@pytest.mark.parametrize("has_selinux", [False, True])
def test_container_runs_without_a_label_only_if_dockerd_uses_selinux(has_selinux):
    made = request(dockerd=Dockerd(has_selinux=has_selinux))
    assert ("label=disable" in made.host.get("security_opt", ())) == has_selinux


def test_selinux_label_that_a_privileged_task_chose_is_kept():
    container = container_info()
    container.docker.parameters.add(key="security-opt", value="label=type:svirt_apache_t")
    spec = container_spec(container=container)
    made = request(spec, dockerd=Dockerd(has_selinux=True), privileged=True, isolate_users=False)
    assert made.host["security_opt"] == ["label=type:svirt_apache_t"]
