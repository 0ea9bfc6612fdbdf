"""Pausing of containers on runc by a real agent, with and without cgroups."""

from collections.abc import AsyncIterator

import pytest

from mesos_py import image_container
from tests.kit.agent import cgroup_host
from tests.kit.agent.pauses import PauseContract, PausingHost, pausing_host
from tests.kit.images import FLAGS, NEEDS
from tests.kit.registry import Registry

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture(params=["posix", "cgroups"])
async def host(request, tmp_path) -> AsyncIterator[PausingHost]:
    given = FLAGS | {"isolation": request.param}
    given |= cgroup_host.FLAGS if request.param == "cgroups" else {}
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in given.items()]
    with Registry() as registry:
        async with pausing_host(tmp_path, flags, image_container(registry.push("base"))) as made:
            yield made
    assert cgroup_host.remove_all() == []


class TestRunc(PauseContract):
    pass
