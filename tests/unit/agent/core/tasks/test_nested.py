"""Nested containers: their IDs, allowed settings and what they inherit."""

import pytest

from agent.core.state.journal import Kind
from agent.core.tasks import nested
from agent.core.tasks.nested import ParentContext, container_path
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, command, executor_info, for_executor

COMMAND = pb.CommandInfo(value="sleep 1")
Variable = pb.Environment.Variable


def chain(*names: str) -> pb.ContainerID:
    return nested.id_of(names)


def test_nested_container_path_includes_all_ancestor_ids():
    assert container_path("id", chain("c1", "a", "b")) == ("c1", "a", "b")
    assert nested.format_path(("c1", "a", "b")) == "c1.a.b"
    assert nested.warden_id_of(("c1", "a", "b")) == "c1..a.b"
    assert nested.is_nested_id("c1..a")
    # A top-level container ID, and the ID of its health check.
    assert not nested.is_nested_id("c1")
    assert not nested.is_nested_id("c1.health")


@pytest.mark.parametrize("name", ["", "a.b", "..", "a/b", "a" * 243, "\u00e4", "a\n", "a\0"])
def test_invalid_container_id_at_any_nesting_level_is_rejected_naming_the_field(name):
    for place, given in (
        ("value", chain("c1", "a", name)),
        ("parent.value", chain("c1", name, "b")),
        ("parent.parent.value", chain(name, "a", "b")),
    ):
        with pytest.raises(
            InvalidValue, match="must consist of 1 to 242 letters, digits"
        ) as caught:
            container_path("id", given)
        assert caught.value.field == f"id.{place}"


def test_container_nesting_depth_is_limited():
    most = ["n"] * nested.MAX_DEPTH
    assert len(container_path("id", chain(*most))) == nested.MAX_DEPTH
    with pytest.raises(InvalidValue, match=r"^id: 'n': is nested more than 7 levels deep"):
        container_path("id", chain("n", *most))


def test_nested_container_spec_has_the_command_environment_and_user():
    environment = pb.Environment(variables=[Variable(name="A", value="1")])
    given = pb.CommandInfo(value="env", user="bob", environment=environment)
    found = nested.parse_spec(given, pb.ContainerInfo(type=pb.ContainerInfo.MESOS))
    assert (found.executable, found.argv) == ("/bin/sh", ["sh", "-c", "env"])
    assert (found.environment, found.user) == ({"A": "1"}, "bob")
    shared = pb.LinuxInfo(share_pid_namespace=True, share_cgroups=True)
    assert nested.parse_spec(COMMAND, pb.ContainerInfo(linux_info=shared)).user == ""


REFUSED = {
    "container.type: 'DOCKER'": pb.ContainerInfo(type=pb.ContainerInfo.DOCKER),
    "container.volumes": pb.ContainerInfo(volumes=[pb.Volume(container_path="x")]),
    "container.hostname": pb.ContainerInfo(hostname="h"),
    "container.docker": pb.ContainerInfo(docker=pb.ContainerInfo.DockerInfo()),
    "container.network_infos": pb.ContainerInfo(network_infos=[pb.NetworkInfo(name="n")]),
    "container.rlimit_info": pb.ContainerInfo(rlimit_info=pb.RLimitInfo()),
    "container.tty_info": pb.ContainerInfo(tty_info=pb.TTYInfo()),
    "container.mesos.image": pb.ContainerInfo(mesos=pb.ContainerInfo.MesosInfo(image=pb.Image())),
    "container.linux_info.shm_size": pb.ContainerInfo(linux_info=pb.LinuxInfo(shm_size=1)),
    "container.linux_info.capability_info": pb.ContainerInfo(
        linux_info=pb.LinuxInfo(capability_info=pb.CapabilityInfo())
    ),
    "container.linux_info.bounding_capabilities": pb.ContainerInfo(
        linux_info=pb.LinuxInfo(bounding_capabilities=pb.CapabilityInfo())
    ),
    "container.linux_info.effective_capabilities": pb.ContainerInfo(
        linux_info=pb.LinuxInfo(
            effective_capabilities=pb.CapabilityInfo(capabilities=[pb.CapabilityInfo.NET_ADMIN])
        )
    ),
    "container.linux_info.seccomp": pb.ContainerInfo(
        linux_info=pb.LinuxInfo(seccomp=pb.SeccompInfo(unconfined=True))
    ),
    "container.linux_info.ipc_mode": pb.ContainerInfo(
        linux_info=pb.LinuxInfo(ipc_mode=pb.LinuxInfo.PRIVATE)
    ),
    "container.linux_info.share_pid_namespace: 'false'": pb.ContainerInfo(
        linux_info=pb.LinuxInfo(share_pid_namespace=False)
    ),
    "container.linux_info.share_cgroups": pb.ContainerInfo(
        linux_info=pb.LinuxInfo(share_cgroups=False)
    ),
}


@pytest.mark.parametrize("field", REFUSED)
def test_nested_container_isolation_settings_are_rejected_naming_the_field(field):
    with pytest.raises(InvalidValue) as caught:
        nested.parse_spec(COMMAND, REFUSED[field])
    assert str(caught.value).startswith(field)


def test_nested_container_resources_limits_and_uris_are_rejected_naming_the_field():
    nothing = pb.ContainerInfo()
    with pytest.raises(InvalidValue, match=r"^resources: 'cpus'"):
        nested.parse_spec(COMMAND, nothing, [pb.Resource(name="cpus")])
    with pytest.raises(InvalidValue, match=r"^limits: 'mem'"):
        nested.parse_spec(COMMAND, nothing, (), {"mem": pb.Value.Scalar(value=1)})
    fetching = pb.CommandInfo(value="ls", uris=[pb.CommandInfo.URI(value="x")])
    with pytest.raises(InvalidValue, match=r"^command.uris: 'x'"):
        nested.parse_spec(fetching, nothing)
    for missing in (None, pb.CommandInfo()):
        with pytest.raises(InvalidValue, match=r"^command.*: is required"):
            nested.parse_spec(missing, nothing)


def test_nested_container_session_terminal_size_is_parsed_and_range_checked():
    def terminal(tty: pb.TTYInfo) -> nested.Size | None:
        return nested.parse_spec(COMMAND, pb.ContainerInfo(tty_info=tty), session=True).terminal

    assert nested.parse_spec(COMMAND, pb.ContainerInfo(), session=True).terminal is None
    assert terminal(pb.TTYInfo()) == (0, 0)
    window = pb.TTYInfo.WindowSize
    assert terminal(pb.TTYInfo(window_size=window(rows=33, columns=77))) == (33, 77)
    with pytest.raises(InvalidValue, match=r"^container.tty_info.window_size.columns: 65536"):
        terminal(pb.TTYInfo(window_size=window(rows=1, columns=65536)))


def outer(world: AgentWorld, executor_id: str) -> ParentContext:
    state = world.core.state
    return nested.parent_context(state, state.containers[world.container(executor_id)])


def test_command_task_provides_its_user_sandbox_and_environment_to_nested_containers():
    world = AgentWorld()
    task = command("t1", "env")
    task.command.environment.variables.add(name="GIVEN", value="1")
    world.run(task)
    found = outer(world, "t1")
    spec = world.specs()[-1]
    assert found == ParentContext("root", spec.environment | spec.command_environment, spec.sandbox)
    assert found.environment["GIVEN"] == "1"
    assert found.environment["MESOS_TASK_ID"] == "t1"


def test_executor_without_tasks_still_provides_its_environment_to_nested_containers():
    world = AgentWorld()
    own = pb.CommandInfo(value="./executor", user="bob")
    world.run(for_executor("t1", executor_info(command=own)))
    found = outer(world, "ex")
    spec = world.specs()[-1]
    assert found == ParentContext("bob", spec.environment | spec.command_environment, spec.sandbox)
    world.core.state.containers[world.container("ex")].tasks.clear()
    assert outer(world, "ex").environment["MESOS_EXECUTOR_ID"] == "ex"


@pytest.mark.parametrize("kind", [Kind.FRAMEWORK, Kind.TASK])
def test_parent_container_whose_user_record_is_corrupt_rejects_nested_containers(kind):
    world = AgentWorld()
    world.run(command("t1"), for_executor("t2"))
    for name in ("t1", "ex"):
        world.started(name)
    damaged = [key for key in world.records if key[0] is kind]
    assert damaged
    world.forget_owners()
    world.restart(damaged=damaged)
    executors = world.core.state.executors.values()
    unknown = [each for each in executors if kind is Kind.FRAMEWORK or not each.custom]
    assert unknown
    for each in unknown:
        with pytest.raises(InvalidValue, match=r"^container_id.parent: 'c\d': its user is not"):
            nested.parent_context(world.core.state, each)


def test_command_user_is_known_even_if_the_framework_record_is_corrupt():
    world = AgentWorld()
    world.run(command("t1", command=pb.CommandInfo(value="env", user="bob")))
    world.started("t1")
    world.restart(damaged=[key for key in world.records if key[0] is Kind.FRAMEWORK])
    (executor,) = world.core.state.executors.values()
    assert nested.parent_context(world.core.state, executor).user == "bob"


def test_only_nested_container_sessions_inherit_the_parents_environment():
    names = ("c1", "a")
    found = nested.nested_environment(names, "/s/containers/a", {"A": "1", "PATH": "/opt"})
    assert found == {
        "PATH": "/opt",
        "MESOS_SANDBOX": "/s/containers/a",
        "MESOS_DIRECTORY": "/s/containers/a",
        "A": "1",
        "MESOS_CONTAINER_ID": "c1..a",
    }
    other = ParentContext("", {"B": "2", "A": "0", "MESOS_CONTAINER_ID": "c1"}, ())
    assert nested.session_environment(names, other, {"A": "1"}) == {
        "B": "2",
        "A": "1",
        "MESOS_CONTAINER_ID": "c1..a",
    }
