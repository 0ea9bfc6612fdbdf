"""Nested launches that time out: the caller gets an error, and nothing is left behind."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from agent.core.state.records import Exit
from mesos_py.errors import Conflict, InvalidValue, NotFound, Unavailable
from tests.kit.agent.nested import WANTED, NestedScene

WITHIN_S = 60
KILL = int(signal.SIGKILL)
TOO_LONG = r"container_id: 'c1\.a': cannot be launched: it has not started within 0 s"


@pytest.fixture
async def scene(tmp_path: Path) -> AsyncIterator[NestedScene]:
    """Provide a scene with a zero start timeout and an unresponsive warden."""
    made = NestedScene(tmp_path, start_limit_s=0.0)
    made.host.silent = True
    yield made
    made.host.close()


@pytest.fixture
def at_once(monkeypatch) -> None:
    """Run thread work inline, so that the warden is asked before the timeout expires."""

    async def here(do: Callable[..., Any], *args: Any) -> Any:
        return do(*args)

    monkeypatch.setattr(asyncio, "to_thread", here)


def directory_of(scene: NestedScene, tmp_path: Path) -> Path:
    """Create the container's directory as the warden would."""
    made = tmp_path.joinpath(*scene.world.specs()[-1].sandbox, "containers", "a")
    made.mkdir(parents=True)
    (made / "stdout").write_text("hello")
    return made


async def settled(scene: NestedScene) -> None:
    async with asyncio.timeout(WITHIN_S):
        while scene.nested._starting:
            await asyncio.wait(scene.nested._starting)


async def started(scene: NestedScene, name: str = "a") -> None:
    """Confirm the start after the timeout, and check that the container is killed."""
    scene.host.answer(scene.mark(name))
    async with asyncio.timeout(WITHIN_S):
        await scene.host.signalled.wait()
    assert scene.host.signals() == [(scene.mark(name), KILL)]


async def forgotten(scene: NestedScene) -> None:
    await settled(scene)
    with pytest.raises(NotFound):
        await scene.nested.wait(scene.id("a"))
    scene.nested._start_limit_s = WITHIN_S
    scene.host.silent = False
    assert await scene.launch("a")


async def test_nested_container_starting_after_the_timeout_is_killed_and_removed(
    scene, at_once, tmp_path
):
    with pytest.raises(Unavailable, match=TOO_LONG):
        await scene.launch("a")
    directory = directory_of(scene, tmp_path)
    await started(scene)
    assert scene.list_running() == ["a"]
    scene.ended("a", status=9)
    assert scene.list_running() == []
    await settled(scene)
    assert not directory.exists()
    await forgotten(scene)


async def test_timed_out_nested_launch_that_later_fails_is_cleaned_up(scene, at_once, tmp_path):
    with pytest.raises(Unavailable, match=TOO_LONG):
        await scene.launch("a")
    directory = directory_of(scene, tmp_path)
    scene.host.refusal = "cannot run '/no'"
    scene.host.answer(scene.mark("a"))
    await settled(scene)
    assert not directory.exists()
    assert scene.host.signals() == []
    scene.host.refusal = None
    await forgotten(scene)


async def test_nested_launch_timing_out_during_user_lookup_never_reaches_the_warden(
    scene, monkeypatch
):
    goes_on = threading.Event()
    find = scene.host.users.find

    def slow(name: str) -> Any:
        assert goes_on.wait(WITHIN_S)
        return find(name)

    monkeypatch.setattr(scene.host.users, "find", slow)
    try:
        with pytest.raises(Unavailable, match=TOO_LONG):
            await scene.launch("a")
    finally:
        goes_on.set()
    await settled(scene)
    assert scene.host.sent == []
    await forgotten(scene)


async def test_container_id_stays_reserved_while_a_timed_out_nested_launch_is_pending(
    scene, at_once
):
    with pytest.raises(Unavailable):
        await scene.launch("a")
    with pytest.raises(Conflict, match=r"c1\.a': a timed-out launch with this id is still being"):
        await scene.launch("a")
    with pytest.raises(InvalidValue, match="has not started yet"):
        await scene.launch("a", "b")
    waiting = asyncio.create_task(scene.nested.wait(scene.id("a")))
    await started(scene)
    scene.ended("a", status=9)
    async with asyncio.timeout(WITHIN_S):
        assert await waiting == Exit(9)


async def test_container_session_starting_after_the_timeout_is_killed_and_closed(
    scene, at_once, tmp_path
):
    directory = directory_of(scene, tmp_path).parent.parent
    with pytest.raises(Unavailable, match=r"c1\.s': cannot be launched"):
        await scene.nested.open_session(scene.id("s"), WANTED)
    session = scene.nested.session(scene.id("s"))
    await started(scene, "s")
    scene.ended("s", status=9)
    assert session.closed.done()
    await settled(scene)
    # The session's directory is its parent's sandbox, which must survive.
    assert (directory / "containers" / "a" / "stdout").exists()


async def test_timed_out_nested_relaunch_keeps_the_earlier_containers_directory(
    scene, at_once, tmp_path
):
    scene.nested._start_limit_s = WITHIN_S
    scene.host.silent = False
    assert await scene.launch("a")
    directory = directory_of(scene, tmp_path)
    scene.ended("a")
    scene.nested._start_limit_s = 0.0
    scene.host.silent = True
    with pytest.raises(Unavailable, match=TOO_LONG):
        await scene.launch("a")
    await started(scene)
    scene.ended("a", status=9)
    await settled(scene)
    assert (directory / "stdout").read_text() == "hello"


async def test_timed_out_nested_launch_keeps_a_preexisting_untracked_directory(
    scene, at_once, tmp_path
):
    # The agent has restarted since, or has evicted its oldest records.
    directory = directory_of(scene, tmp_path)
    with pytest.raises(Unavailable, match=TOO_LONG):
        await scene.launch("a")
    await started(scene)
    scene.ended("a", status=9)
    await settled(scene)
    assert (directory / "stdout").read_text() == "hello"


async def test_timed_out_nested_container_is_killed_even_after_its_parent_exited(scene, at_once):
    with pytest.raises(Unavailable):
        await scene.launch("a")
    scene.outermost_ended()
    await started(scene)
    scene.ended("a", status=9)
    await settled(scene)
    assert scene.list_running() == []
