"""The order of leases, freezes, thaws and signals, with a fake freezer and warden."""

from unittest.mock import Mock

import pytest

from agent.containers.pausing import lease_client, pauser
from agent.containers.pausing.lease_client import LeaseClient
from agent.core.state.effects import KillContainer, PauseContainer, ResumeContainer, Signal
from mesos_py.errors import Unavailable
from mesos_py.telemetry.metrics import Metrics
from tests.kit.agent.fake_master import eventually


class Scene:
    """A pauser whose freezer, warden and launcher record their steps in `steps`."""

    def __init__(self) -> None:
        self.steps: list[str] = []
        self.results: list[tuple[int, str]] = []
        self.hangs = self.warden_hangs = False
        self.failing_thaws = 0
        self.leases = LeaseClient(self._send, lambda: None)
        launcher = Mock(kill=lambda _, signal: self.steps.append(signal.name))
        self.pauser = pauser.Pauser(self._find, self.leases, launcher, self, Metrics())
        self.pauser.start()

    async def _find(self, _):
        return self

    def _send(self, message):
        self.steps.append(message[0])
        if message[0] == "lease" and not self.warden_hangs:
            self.leases.on_confirmed(message[2][0])

    async def lease(self):
        return ["cgroup", "file", "0"]

    async def freeze(self, is_wanted):
        self.steps.append("freeze")
        await eventually(lambda: not (self.hangs and is_wanted()))

    async def thaw(self):
        self.steps.append("thaw")
        if self.failing_thaws:
            self.failing_thaws -= 1
            raise Unavailable("not now")

    def pause_applied(self, _, number, error):
        self.results.append((number, error))

    async def apply(self, order):
        self.pauser.apply(order)
        await eventually(lambda: order.number in dict(self.results))


@pytest.fixture
async def scene(monkeypatch):
    monkeypatch.setattr(pauser, "THAW_RETRY_S", 0)
    made = Scene()
    yield made
    await made.pauser.close()


async def test_lease_is_held_from_before_the_freeze_until_a_thaw_succeeds(scene):
    await scene.apply(PauseContainer("c", 1, 60))
    scene.failing_thaws = 1
    await scene.apply(ResumeContainer("c", 2))
    assert scene.steps == ["lease", "freeze", "thaw", "thaw", "release"]
    assert scene.results == [(1, ""), (2, "")]


async def test_container_is_not_frozen_without_the_wardens_confirmation(scene, monkeypatch):
    monkeypatch.setattr(lease_client, "FREEZE_TIMEOUT_S", 0.01)
    scene.warden_hangs = True
    await scene.apply(PauseContainer("c", 1, 60))
    assert scene.steps == ["lease"]
    assert scene.results == [(1, "the warden did not confirm the lease")]


async def test_kill_interrupts_a_freeze_and_sigterm_follows_the_thaw(scene):
    scene.hangs = True
    scene.pauser.apply(PauseContainer("c", 1, 60))
    await eventually(lambda: "freeze" in scene.steps)
    scene.pauser.apply(ResumeContainer("c", 2))
    scene.pauser.kill(KillContainer("c", Signal.TERM))
    await eventually(lambda: scene.results)
    assert scene.steps == ["lease", "freeze", "thaw", "release", "TERM"]
    assert scene.results == [(2, "")]


async def test_sigkill_does_not_wait_for_the_thaw_and_replaces_sigterm(scene):
    await scene.apply(PauseContainer("c", 1, 60))
    scene.pauser.kill(KillContainer("c", Signal.TERM))
    scene.pauser.kill(KillContainer("c", Signal.KILL))
    await scene.apply(ResumeContainer("c", 2))
    assert scene.steps[2:] == ["KILL", "thaw", "release"]


async def test_new_warden_gets_the_leases_until_the_container_is_forgotten(scene):
    await scene.apply(PauseContainer("c", 1, 60))
    scene.leases.on_warden_lost()
    scene.pauser.forget("c")
    await eventually(lambda: "release" in scene.steps)
    scene.leases.on_warden_lost()
    assert scene.steps[2:] == ["lease", "thaw", "release"]
