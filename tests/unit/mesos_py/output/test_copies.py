"""How `run` copies the output of its tasks."""

import asyncio

import pytest

from mesos_py.errors import NotFound, Unavailable
from mesos_py.output.copies import Copies
from mesos_py.output.sink import Sink

END = None


class Logs:
    """Fake logs that grow on demand; stderr is always empty."""

    def __init__(self) -> None:
        self.parts: dict[str, asyncio.Queue[bytes | Exception | None]] = {}

    def grow(self, task_id: str, *parts: bytes | Exception | None) -> None:
        for part in parts:
            self.parts.setdefault(task_id, asyncio.Queue()).put_nowait(part)

    async def read(self, framework_id: str, task_id: str, path: str, *, known: bool):
        assert framework_id == "f"
        if path == "stderr":
            return
        queue = self.parts.setdefault(task_id, asyncio.Queue())
        while (part := await queue.get()) is not END:
            if isinstance(part, Exception):
                raise part
            yield part


class World:
    def __init__(self, *, prefix: bool = False) -> None:
        self.logs = Logs()
        self.written = b""
        self.messages: list[str] = []
        self.unread = 0
        self.broken = False
        sink = Sink(self._show)
        self.copies = Copies(
            self.logs, sink, self.messages.append, self._nobody_reads, prefix=prefix
        )

    def follow(self, task_id: str, instance: int = 0, title: str = "it", ran: bool = True) -> None:
        self.copies.follow("f", task_id, instance, title, ran=ran)

    def _show(self, data: bytes) -> None:
        if self.broken:
            raise BrokenPipeError
        self.written += data

    def _nobody_reads(self) -> None:
        self.unread += 1


@pytest.fixture
async def world():
    made = World()
    yield made
    await made.copies.close()


async def settled() -> None:
    """Yield to the event loop until all runnable tasks have made progress."""
    for _ in range(20):
        await asyncio.sleep(0)


async def test_output_of_a_retry_follows_all_output_of_the_previous_attempt(world):
    world.follow("a")
    world.follow("b")
    world.logs.grow("b", b"second\n", END)
    world.logs.grow("a", b"first, ")
    await settled()
    assert world.written == b"first, "
    world.logs.grow("a", b"slowly\n", END)
    await world.copies.finish()
    assert world.written == b"first, slowly\nsecond\n"


async def test_output_of_different_job_instances_is_copied_independently(world):
    world.follow("a", 0)
    world.follow("b", 1)
    world.logs.grow("b", b"second\n", END)
    await settled()
    assert world.written == b"second\n"


async def test_abandoned_task_output_does_not_block_the_retrys_output(world):
    world.follow("a")
    world.follow("b")
    world.logs.grow("a", b"first\n")
    world.logs.grow("b", b"second\n", END)
    await settled()
    world.copies.give_up("a", "it")
    await world.copies.finish()
    assert world.written == b"first\nsecond\n"
    assert world.messages == ["it: the rest of its output is lost"]


async def test_unreadable_task_output_does_not_block_the_retrys_output(world):
    world.follow("a")
    world.follow("b")
    world.logs.grow("a", Unavailable("agent is away"))
    world.logs.grow("b", b"second\n", END)
    await world.copies.finish()
    assert world.written == b"second\n"
    assert world.messages == ["it: the rest of its stdout cannot be read: agent is away"]


async def test_abandoning_complete_or_unknown_task_output_prints_no_warning(world):
    world.follow("a")
    world.logs.grow("a", END)
    await world.copies.finish()
    world.copies.give_up("a", "it")
    world.copies.give_up("unknown", "it")
    assert world.messages == []


async def test_following_a_task_twice_copies_its_output_once(world):
    world.follow("a")
    world.follow("a")
    world.logs.grow("a", b"once\n", END)
    await world.copies.finish()
    assert world.written == b"once\n"


@pytest.mark.parametrize("ran", [True, False])
async def test_missing_sandbox_warns_only_if_the_task_ran(world, ran):
    world.follow("a", ran=ran)
    world.logs.grow("a", NotFound("file", "stdout"))
    await world.copies.finish()
    assert len(world.messages) == ran


async def test_broken_pipe_calls_the_no_reader_callback_without_a_warning(world):
    world.broken = True
    world.follow("a")
    world.logs.grow("a", b"x")
    await world.copies.finish()
    assert world.unread == 1
    assert world.messages == []


async def test_prefixed_task_output_lines_start_with_the_instance_name_and_end_with_a_newline():
    world = World(prefix=True)
    world.follow("a", 0, "it.0")
    world.logs.grow("a", b"on", b"e\ntwo", END)
    await world.copies.finish()
    assert world.written == b"it.0 | one\nit.0 | two\n"


async def test_no_task_output_is_copied_after_close(world):
    world.follow("a")
    await settled()
    await world.copies.close()
    world.logs.grow("a", b"late", END)
    await settled()
    assert world.written == b""


async def test_progress_bars_of_several_tasks_appear_at_once_and_then_at_intervals(monkeypatch):
    monkeypatch.setattr("mesos_py.output.lines.PROGRESS_INTERVAL_S", 3600)
    world = World(prefix=True)
    for index, name in enumerate("ab"):
        world.follow(name, index, name)
        world.logs.grow(name, b"\r1%")
    await settled()
    world.logs.grow("a", b"\r2%", b"\r3%")
    await settled()
    assert world.written == b"a | 1%\nb | 1%\n"
    for name in "ab":
        world.logs.grow(name, END)
    await world.copies.finish()
    assert world.written == b"a | 1%\nb | 1%\na | 2%\ra | 3%\n"
