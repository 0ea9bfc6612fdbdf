"""A session's pipes: all output is read, and input waits for its reader."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import io
import os
import stat
from collections.abc import AsyncIterator

import pytest

from agent.containers.nested import session as sessions
from agent.containers.nested.session import CHUNK_BYTES, DISCARDING, MAX_LISTENERS, Kind, Session
from mesos_py.errors import Conflict, InvalidValue

WITHIN_S = 60


class Scene:
    """A session and the process's ends of its pipes."""

    def __init__(self, **options) -> None:
        self.session = Session(**options)
        stdio = self.session.stdio(os.getuid(), os.getgid())
        self.input, self.out, self.err = (
            io.FileIO(path, mode) for path, mode in zip(stdio, ("r", "w", "w"), strict=True)
        )
        self.session.close_child_fds()

    def close(self) -> None:
        for each in (self.input, self.out, self.err):
            each.close()
        self.session.close()

    async def all(self) -> list[tuple[Kind, bytes]]:
        async with asyncio.timeout(WITHIN_S):
            return [each async for each in self.session.pieces()]


class Listener:
    def __init__(self) -> None:
        self.reported: list[tuple[Kind, bytes]] = []
        self.over = False

    def on_output(self, kind: Kind, data: bytes) -> None:
        self.reported.append((kind, data))

    def ended(self) -> None:
        self.over = True


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    made = Scene()
    yield made
    made.close()


async def test_container_session_output_stream_stays_open_until_the_process_exits(scene):
    reading = asyncio.create_task(scene.all())
    scene.out.write(b"out")
    scene.err.write(b"err")
    scene.out.close()
    await asyncio.sleep(0)
    scene.err.write(b"more")
    scene.err.close()
    for _ in range(9):
        await asyncio.sleep(0)
    # The process may close its output and keep running.
    assert not reading.done()
    scene.session.mark_exited()
    found = await reading
    assert b"".join(data for kind, data in found if kind is Kind.STDOUT) == b"out"
    assert b"".join(data for kind, data in found if kind is Kind.STDERR) == b"errmore"


async def test_container_session_output_is_drained_and_ends_at_exit_even_if_pipes_stay_open(scene):
    reading = asyncio.create_task(scene.all())
    await asyncio.sleep(0)
    scene.out.write(b"last")
    scene.session.mark_exited()
    assert await reading == [(Kind.STDOUT, b"last")]


async def test_pipe_writes_after_exit_do_not_keep_the_container_session_stream_open(scene):
    scene.out.write(b"last")
    scene.session.mark_exited()
    found = []
    async with contextlib.aclosing(scene.session.pieces()) as pieces:
        async for _, data in pieces:
            found.append(data)
            scene.out.write(b"more")
            assert len(found) < 9
    assert found == [b"last"]


async def test_output_of_a_leftover_is_read_until_it_closes_the_pipes(monkeypatch):
    monkeypatch.setattr(sessions, "LINGER_S", 1000)
    with contextlib.closing(Scene(has_leftovers=True)) as scene:
        scene.session.mark_exited()
        reading = asyncio.create_task(scene.all())
        await asyncio.sleep(0)
        scene.out.write(b"late")
        scene.out.close()
        scene.err.close()

        assert await reading == [(Kind.STDOUT, b"late")]


async def test_leftover_that_keeps_a_pipe_open_is_reported(monkeypatch):
    monkeypatch.setattr(sessions, "LINGER_S", 0)
    with contextlib.closing(Scene(has_leftovers=True)) as scene:
        scene.out.write(b"own")
        scene.session.mark_exited()

        assert await scene.all() == [(Kind.STDOUT, b"own"), (Kind.STDERR, DISCARDING)]


async def test_terminal_writes_after_exit_do_not_keep_the_container_session_stream_open():
    session = Session((0, 0))
    process = os.open(session.stdio(os.getuid(), os.getgid())[0], os.O_RDWR | os.O_NOCTTY)
    session.close_child_fds()
    os.write(process, b"x" * 1000)
    session.mark_exited()
    found = 0
    async with contextlib.aclosing(session.pieces()) as pieces:
        async for _, data in pieces:
            found += len(data)
            os.write(process, b"x" * 1000)
            assert found < CHUNK_BYTES * 2
    assert 1000 <= found <= CHUNK_BYTES
    os.close(process)
    session.close()


async def test_continuous_container_session_output_yields_to_the_event_loop(scene):
    turn = asyncio.Event()
    asyncio.get_running_loop().call_soon(turn.set)
    scene.out.write(b"x")
    async with contextlib.aclosing(scene.session.pieces()) as pieces:
        for _ in range(9):
            await anext(pieces)
            scene.out.write(b"x")
    assert turn.is_set()


async def test_unread_container_session_output_applies_backpressure_to_the_process(scene):
    size = fcntl.fcntl(scene.out, fcntl.F_GETPIPE_SZ)
    os.set_blocking(scene.out.fileno(), False)
    assert scene.out.write(b"x" * size * 2) == size
    assert scene.out.write(b"x") is None
    async with contextlib.aclosing(scene.session.pieces()) as pieces:
        kind, data = await anext(pieces)
    assert (kind, len(data)) == (Kind.STDOUT, min(CHUNK_BYTES, size))


async def test_container_session_subscribers_receive_output_and_the_end_notification(scene):
    first, second = Listener(), Listener()
    with scene.session.subscribe(first):
        scene.out.write(b"a")
        async with contextlib.aclosing(scene.session.pieces()) as pieces:
            assert await anext(pieces) == (Kind.STDOUT, b"a")
            with scene.session.subscribe(second):
                scene.err.write(b"b")
                assert await anext(pieces) == (Kind.STDERR, b"b")
        assert first.reported == [(Kind.STDOUT, b"a"), (Kind.STDERR, b"b")]
        assert second.reported == first.reported[1:]
        scene.session.close()
        assert (first.over, second.over) == (True, False)
    with scene.session.subscribe(late := Listener()):
        assert late.over


async def test_number_of_clients_attached_to_a_container_session_is_limited(scene):
    with contextlib.ExitStack() as stack:
        for _ in range(MAX_LISTENERS):
            stack.enter_context(scene.session.subscribe(Listener()))
        with (
            pytest.raises(Conflict, match="16 attached clients"),
            scene.session.subscribe(Listener()),
        ):
            pass
    with scene.session.subscribe(Listener()):
        pass


async def test_container_session_input_write_waits_for_the_reader_and_end_input_sends_eof(scene):
    size = fcntl.fcntl(scene.input, fcntl.F_GETPIPE_SZ)
    content = os.urandom(size * 3)
    writing = asyncio.create_task(scene.session.write(content))
    await asyncio.sleep(0)
    assert not writing.done()
    found = b""
    async with asyncio.timeout(WITHIN_S):
        while len(found) < len(content):
            found += await asyncio.to_thread(scene.input.read, size)
        assert await writing
    assert found == content
    scene.session.end_input()
    assert scene.input.read(1) == b""
    assert not await scene.session.write(b"x")


@pytest.mark.parametrize("what", ["close", "mark_exited", "reader"])
async def test_blocked_input_write_fails_when_the_container_session_or_reader_closes(scene, what):
    size = fcntl.fcntl(scene.input, fcntl.F_GETPIPE_SZ)
    writing = asyncio.create_task(scene.session.write(b"x" * (size + 1)))
    await asyncio.sleep(0)
    assert not writing.done()
    if what == "reader":
        scene.input.close()
    else:
        getattr(scene.session, what)()
    async with asyncio.timeout(WITHIN_S):
        assert not await writing


async def test_terminal_session_uses_one_resizable_pty_for_input_and_output():
    session = Session((33, 77))
    # The default mode on most systems.
    os.fchmod(session._child_fds[0], 0o620)
    name, *others = session.stdio(os.getuid(), os.getgid())
    assert others == [name, name]
    process = os.open(name, os.O_RDWR | os.O_NOCTTY)
    session.close_child_fds()
    try:
        assert stat.S_IMODE(os.fstat(process).st_mode) == 0o600
        assert os.get_terminal_size(process) == (77, 33)
        session.resize((5, 6))
        assert os.get_terminal_size(process) == (6, 5)
        os.write(process, b"out\n")
        found = b""
        async with contextlib.aclosing(session.pieces()) as pieces, asyncio.timeout(WITHIN_S):
            while len(found) < 5:
                kind, data = await anext(pieces)
                assert kind is Kind.STDOUT
                found += data
        assert found == b"out\r\n"
        session.end_input()
        assert await session.write(b"in\n")
        assert await asyncio.to_thread(os.read, process, 9) == b"in\n"
    finally:
        os.close(process)
    # The input is echoed, and then no process has the terminal open.
    session.mark_exited()
    async with asyncio.timeout(WITHIN_S):
        assert b"".join([data async for _, data in session.pieces()]) == b"in\r\n"
    session.close()
    session.resize((1, 1))


async def test_container_session_output_resumes_when_the_process_reopens_its_terminal():
    session = Session((0, 0))
    name = session.stdio(os.getuid(), os.getgid())[0]
    session.close_child_fds()
    async with contextlib.aclosing(session.pieces()) as pieces, asyncio.timeout(WITHIN_S):
        for text in (b"one", b"two"):
            coming = asyncio.create_task(anext(pieces))
            for _ in range(9):
                await asyncio.sleep(0)
            # No process has the terminal open now.
            assert not coming.done()
            process = os.open(name, os.O_RDWR | os.O_NOCTTY)
            os.write(process, text)
            os.close(process)
            assert await coming == (Kind.STDOUT, text)
        session.mark_exited()
        assert [each async for each in pieces] == []
    session.close()


async def test_container_session_resize_without_a_terminal_is_rejected(scene):
    with pytest.raises(InvalidValue, match="the session has no terminal"):
        scene.session.resize((1, 1))


async def test_only_one_client_may_write_container_session_input_at_a_time(scene):
    with (
        scene.session.writing(),
        pytest.raises(Conflict, match="another client"),
        scene.session.writing(),
    ):
        pass
    with scene.session.writing():
        pass


async def test_detached_container_session_is_closed_when_the_process_exits(scene):
    scene.session.detach()
    assert not scene.session.closed.done()
    scene.session.mark_exited()
    assert scene.session.closed.done()
    assert await scene.all() == []
