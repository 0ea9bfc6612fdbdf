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

    async def registry_digest(self, image):
        if image.startswith("hung"):
            await asyncio.Event().wait()
        if image not in self.remote:
            raise EngineRejected(500, "connection refused")
        return self.remote[image][0].partition("@")[2]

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
    pin(container := docker_container("app:1"), digest)
    assert await puller.ensure(container) == expected


@pytest.mark.parametrize(("tag", "expected"), [("app@new", "app@new"), ("app@newer", "app@old")])
async def test_pull_of_a_pinned_digest_moves_the_tag_only_if_the_registry_agrees(tag, expected):
    engine = FakeEngine(OLD, NEW | {"app:1": (tag,)})
    pin(container := docker_container("app:1"), "new")
    assert (await ImagePuller(engine, DockerSettings()).ensure(container)).digest == "new"
    assert expected in engine.local["app:1"]


async def test_refresh_uses_the_stored_copy_if_the_registry_hangs(monkeypatch):
    monkeypatch.setattr("agent.containers.docker.images.REFRESH_PATIENCE_S", 0)
    puller = ImagePuller(FakeEngine({"hung:1": ("hung@old",)}, {}), DockerSettings())
    pin(container := docker_container("hung:1"), "")
    assert (await puller.ensure(container)).digest == "old"


@pytest.mark.parametrize(
    ("local", "remote", "policy", "problem"),
    [
        (OLD, {}, "missing", "connection refused"),
        (OLD, NEW, "never", "pulling is disabled"),
        (BUILT, NEW, "missing", "built or loaded"),
    ],
)
async def test_lookup_fails_if_the_agent_would_not_pull(local, remote, policy, problem):
    puller = ImagePuller(FakeEngine(local, remote), DockerSettings(pull_policy=policy))
    with pytest.raises(MesosPyError, match=problem):
        await puller.current_digest(docker_container("app:1"), Requester("ann"))


async def test_lookup_for_a_forced_pull_ignores_the_policy_and_a_local_build():
    engine = FakeEngine(BUILT, NEW)
    puller = ImagePuller(engine, DockerSettings(pull_policy="never"))
    container = docker_container("app:1", force_pull=True)
    assert await puller.current_digest(container, Requester("ann")) == "new"
    assert engine.local == BUILT


async def test_failed_docker_pull_of_a_pinned_digest_explains_the_pin():
    engine = FakeEngine({}, {})
    engine.pull = Mock(side_effect=EngineRejected(404, "manifest unknown"))
    pin(container := docker_container("app:1"), "old")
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
