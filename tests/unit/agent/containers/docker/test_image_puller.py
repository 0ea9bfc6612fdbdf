"""Docker pulls: digests, refreshes and their division among tenants."""

import asyncio
from unittest.mock import Mock

import pytest

from agent.containers.docker.engine import EngineRejected
from agent.containers.docker.images import MAX_PULLS, ImagePuller
from agent.containers.docker.settings import DockerSettings
from agent.sharing.requester import Requester
from mesos_py.builders.containers import docker_container
from mesos_py.errors import MesosPyError
from mesos_py.model.image_digests import pin


class FakeEngine:
    def __init__(self, local, remote):
        self.local, self.remote = dict(local), remote

    async def repo_digests(self, image):
        return self.local.get(image)

    async def pull(self, image):
        if image.startswith("slow"):
            await asyncio.Event().wait()
        if image not in self.remote:
            raise EngineRejected(500, "connection refused")
        self.local[image] = self.remote[image]
        yield {}


OLD = dict.fromkeys(("app:1", "app@old"), ("another@x", "app@old"))
NEW = dict.fromkeys(("app:1", "app@new"), ("app@new",))
BUILT = {"app:1": ()}


@pytest.mark.parametrize(
    ("local", "remote", "policy", "digest", "expected"),
    [
        pytest.param(OLD, NEW, "missing", "", ("app@new", "new"), id="tag moved"),
        pytest.param(OLD, {}, "missing", "", ("app@old", "old"), id="registry down"),
        pytest.param(OLD, NEW, "never", "", ("app@old", "old"), id="pulling disabled"),
        pytest.param(BUILT, NEW, "missing", "", ("app:1", ""), id="local build"),
        pytest.param(OLD, NEW, "missing", "new", ("app@new", "new"), id="pinned"),
        pytest.param(OLD, {}, "never", "old", ("app@old", "old"), id="pinned offline"),
        pytest.param(BUILT, {}, "never", "old", ("app:1", ""), id="pinned local build"),
    ],
)
async def test_gang_member_gets_the_expected_image(local, remote, policy, digest, expected):
    puller = ImagePuller(FakeEngine(local, remote), DockerSettings(pull_policy=policy))
    pin(container := docker_container("app:1"), digest, has_peers=True)
    assert await puller.ensure(container) == expected


async def test_failed_docker_pull_of_a_pinned_digest_explains_the_pin():
    engine = FakeEngine({}, {})
    engine.pull = Mock(side_effect=EngineRejected(404, "manifest unknown"))
    pin(container := docker_container("app:1"), "old", has_peers=False)
    with pytest.raises(MesosPyError, match=r"manifest unknown.*pinned to this digest of 'app:1'"):
        await ImagePuller(engine, DockerSettings()).ensure(container)


async def test_stalled_pulls_of_a_greedy_tenant_do_not_delay_a_modest_tenant():
    puller, reports = ImagePuller(FakeEngine({}, NEW), DockerSettings()), asyncio.Queue()
    greedy = Requester("greedy", reports.put_nowait)
    pulls = [
        asyncio.create_task(puller.ensure(docker_container(f"slow{n}"), greedy)) for n in range(20)
    ]
    try:
        verbs = [(await reports.get()).split()[0] for _ in pulls]
        assert verbs == ["pulling"] * MAX_PULLS + ["waiting"] * (20 - MAX_PULLS)
        assert (await puller.ensure(docker_container("app:1"), Requester("modest"))).digest == "new"
    finally:
        for each in pulls:
            each.cancel()
        await asyncio.wait(pulls)
