"""CPU loans of containers on runc, with and without cgroups."""

from collections.abc import AsyncIterator

import pytest

from mesos_py import image_container
from tests.kit.agent import cgroup_host
from tests.kit.agent.loans import LendingHost, LoanContract, lending_host
from tests.kit.images import FLAGS, NEEDS
from tests.kit.registry import Registry

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture(params=["posix", "cgroups"])
async def host(request, tmp_path) -> AsyncIterator[LendingHost]:
    given = FLAGS | {"isolation": request.param}
    given |= cgroup_host.FLAGS if request.param == "cgroups" else {}
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in given.items()]
    with Registry() as registry:
        async with lending_host(tmp_path, flags, image_container(registry.push("base"))) as made:
            yield made
    assert cgroup_host.remove_all() == []


class TestRunc(LoanContract):
    pass
