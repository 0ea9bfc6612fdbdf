"""Placement agrees with agents about who can run an image."""

import pytest

from agent.containers import containerizers
from agent.core.tasks.validation import unsupported_feature
from mesos_py import constraints
from mesos_py.builders.containers import docker_container, image_container
from mesos_py.model.image_runtimes import RUNC_PARAMETERS
from mesos_py.v1.scheduler_pb2 import OfferConstraints
from mesos_py.v1.types_pb2 import AgentInfo, TaskInfo

CONTAINERS = [
    image_container("app"),
    docker_container("app"),
    docker_container("app", privileged=True),
    docker_container("app", network="overlay"),
    docker_container("app", parameters=[("shm-size", "1g")]),
    docker_container("app", parameters=[(key, "/a=b") for key in RUNC_PARAMETERS]),
]


def allows(container, info):
    message = OfferConstraints(role_constraints={"*": constraints.can_run(container)})
    return constraints.from_proto("c", message, ("*",))["*"].allows(constraints.host_of(info))


@pytest.mark.parametrize("container", CONTAINERS)
@pytest.mark.parametrize("names", [("posix",), ("posix", "docker")])
@pytest.mark.parametrize("runc", [False, True])
def test_constraint_allows_exactly_the_agents_that_accept_the_task(container, names, runc):
    info = AgentInfo(image_runtimes=containerizers.image_runtimes(names, runc=runc))
    provided = containerizers.provided(names, runc=runc)
    problem = unsupported_feature(TaskInfo(container=container), provided)
    assert allows(container, info) == (problem is None)


def test_constraint_allows_an_agent_that_advertises_no_runtimes():
    assert all(allows(each, AgentInfo()) for each in CONTAINERS)
