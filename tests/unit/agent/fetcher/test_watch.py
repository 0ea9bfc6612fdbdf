"""Messages of the fetch process, and how they are shown to users and operators."""

from __future__ import annotations

import pytest

from agent.fetcher.cache import NotCacheable
from agent.fetcher.job import Item, Job, Message
from agent.fetcher.watch import REPORT_INTERVAL_S, FetchFailed, JobMonitor
from mesos_py.base.human_units import format_size


class Place:
    container_id = "c1"

    def __init__(self) -> None:
        self.messages: list[str] = []

    def report(self, text: str) -> None:
        self.messages.append(text)


class Room:
    def __init__(self, most: int) -> None:
        self.most = most
        self.size = 0

    def grow(self, size: int) -> None:
        if size > self.most:
            raise NotCacheable("full")
        self.size = max(size, self.size)


def item(name: str) -> Item:
    return Item(
        uri=f"http://secret@h/{name}",
        shown=f"http://h/{name}",
        target=[name],
        executable=False,
        extract=True,
        checksum=None,
        source=None,
    )


class World:
    def __init__(self, room: Room | None = None) -> None:
        self.place = Place()
        self.current: list[str] = []
        job = Job(items=[item("a"), item("b")], user=None, sandbox=3, sink=None, max_bytes=1)
        self.watch = JobMonitor(
            job, self.place, room, lambda started: self.current.append(started["shown"]), 0.0
        )

    def on_message(self, at_s: float, **word: object) -> bool:
        made: Message = {"item": 0, **word}  # type: ignore[typeddict-item]
        return self.watch.on_message(made, at_s)


def test_completed_fetch_is_logged_with_size_and_duration():
    world = World()
    world.on_message(1.0, what="start")
    assert world.current == ["http://h/a"]
    world.on_message(3.5, what="got", bytes=3 << 20)
    world.on_message(4.0, what="unpacked", entries=7, bytes=10)
    assert world.place.messages == [
        "fetched http://h/a (3.0 MB in 2.5 s)",
        "unpacked http://h/a (7 entries, 10 bytes)",
    ]
    world.on_message(4.0, what="start", item=1)
    assert world.current[-1] == "http://h/b"


def test_slow_download_progress_is_logged_every_ten_seconds():
    world = World()
    world.on_message(0.0, what="start")
    for tenth in range(1, 251):
        world.on_message(tenth / 10, what="bytes", bytes=tenth << 10, total=1 << 20)
    assert world.place.messages == [
        "fetching http://h/a: 100.0 KB of 1.0 MB",
        "fetching http://h/a: 200.0 KB of 1.0 MB",
    ]
    world.on_message(100.0, what="bytes", bytes=5)
    assert world.place.messages[-1] == "fetching http://h/a: 5 bytes"
    assert REPORT_INTERVAL_S == 10


def test_announced_download_size_without_bytes_does_not_count_as_progress():
    world = World()
    assert world.on_message(0.0, what="start")
    assert not world.on_message(0.0, what="bytes", bytes=0, total=100)
    assert world.on_message(0.0, what="bytes", bytes=1)


def test_cache_reservation_grows_with_announced_and_received_bytes():
    room = Room(100)
    world = World(room)
    world.on_message(0.0, what="bytes", bytes=0, total=70)
    assert room.size == 70
    world.on_message(0.0, what="bytes", bytes=80)
    assert room.size == 80
    with pytest.raises(NotCacheable):
        world.on_message(0.0, what="bytes", bytes=101)


def test_fetchers_final_message_determines_success_or_failure():
    world = World()
    world.on_message(0.0, what="done")
    world.watch.check_result("", 0)
    world = World()
    world.on_message(0.0, what="failed", item=1, kind="source", why="is not there")
    with pytest.raises(FetchFailed, match="is not there") as caught:
        world.watch.check_result("", 1)
    assert (caught.value.kind, caught.value.item["shown"]) == ("source", "http://h/b")


def test_fetcher_exit_without_a_final_message_is_a_fetch_failure():
    world = World()
    world.on_message(0.0, what="start")
    with pytest.raises(FetchFailed, match=r"exited unexpectedly \(status -9\)"):
        world.watch.check_result("", -9)
    with pytest.raises(FetchFailed, match="ImportError: x"):
        World().watch.check_result("ImportError: x", 1)


@pytest.mark.parametrize(
    ("count", "text"),
    [(0, "0 bytes"), (1023, "1023 bytes"), (1024, "1.0 KB"), (3 << 29, "1.5 GB")],
)
def test_size_text_formats_bytes_kb_and_mb(count, text):
    assert format_size(count) == text
