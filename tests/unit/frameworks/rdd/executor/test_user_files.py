"""Download of added files by an executor."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

import pytest

from frameworks.rdd.executor.driver_link import BlockClient
from frameworks.rdd.executor.user_files import UserFiles
from frameworks.rdd.executor.worker_messages import Paths
from frameworks.rdd.protocol.messages import AddFiles, BlockId
from mesos_py.errors import Unavailable

ONE, TWO, NEW = (("file", number, 0) for number in range(3))
MORE = ("file", 0, 1)


class Driver(BlockClient):
    """A fake driver that serves its blocks and calls `then` on each request."""

    def __init__(self) -> None:
        super().__init__("secret")
        self.content: dict[BlockId, bytes] = {}
        self.asked: list[BlockId] = []
        self.then: Callable[[], None] = lambda: None

    async def fetch_from_any(
        self, addresses: Sequence[str], block: BlockId, on_data: Callable[[bytes, int], None]
    ) -> int:
        assert addresses == ("driver:1",)
        self.asked.append(block)
        self.then()
        if block not in self.content:
            raise Unavailable("the driver is busy")
        on_data(self.content[block], 0)
        return len(self.content[block])


@pytest.fixture
def driver() -> Driver:
    return Driver()


@pytest.fixture
def added(driver, tmp_path) -> UserFiles:
    return UserFiles(tmp_path / "files", "driver:1", driver)


def test_user_files_join_the_python_path_only_once_fully_fetched(driver, added, tmp_path):
    files = tmp_path / "files"
    assert added.complete
    added.add(AddFiles({"x.py": (ONE, MORE)}, ("x.py",)))
    added.add(AddFiles({"empty": ()}))
    assert not added.complete
    assert added.paths == Paths(str(files), ())
    driver.content = {ONE: b"x =", MORE: b" 1"}
    asyncio.run(added.fetch())
    assert added.complete
    assert added.paths == Paths(str(files), (str(files / "x.py"),))
    assert {each.name: each.read_bytes() for each in files.iterdir()} == {
        "x.py": b"x = 1", "empty": b"",
    }  # fmt: skip


def test_failed_user_file_fetch_is_reported_and_retried_without_blocking_others(driver, added):
    added.add(AddFiles({"bad": (ONE,), "good": (TWO,)}))
    driver.content = {TWO: b"2"}
    with pytest.raises(Unavailable, match=r"addFile: bad: the driver is busy$"):
        asyncio.run(added.fetch())
    assert not added.complete
    driver.content[ONE] = b"1"
    asyncio.run(added.fetch())
    assert added.complete
    assert driver.asked == [ONE, TWO, ONE]


def test_files_added_or_replaced_during_a_fetch_are_also_fetched(driver, added, tmp_path):
    def again() -> None:
        driver.then = lambda: None
        added.add(AddFiles({"x": (NEW,), "y": (TWO,)}))

    driver.content = {ONE: b"old", NEW: b"new", TWO: b"2"}
    driver.then = again
    added.add(AddFiles({"x": (ONE,)}))
    asyncio.run(added.fetch())
    assert added.complete
    assert (tmp_path / "files" / "x").read_bytes() == b"new"
    assert (tmp_path / "files" / "y").read_bytes() == b"2"
