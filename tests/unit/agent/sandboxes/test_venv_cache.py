"""Which virtual environments the agent removes."""

import fcntl
import os

import pytest

from agent.os_level import sandbox
from agent.sandboxes.deletions import Deletions
from agent.sandboxes.venv_cache import VenvCache

NOW, DAY, SIZE = 10**9, 86_400, 2**17


class World:
    def __init__(self, top):
        self.top, self.live, self.deletions = top, [], Deletions(str(top))
        self.cache = VenvCache(top, int(4.5 * SIZE), lambda: self.live, self.deletions)

    def add(self, name, days=0, *, used=False):
        (path := self.top / "venvs" / name).mkdir(parents=True)
        (path / "data").write_bytes(os.urandom(SIZE))
        os.utime(path, (NOW - days * DAY,) * 2)
        path.with_name(f"task-{path.name}").symlink_to(path.name)
        if used:
            self.live.append(self.top / f"task-{path.name}")
            self.live[-1].mkdir()
        return path

    def left(self):
        self.cache.prune(NOW)
        self.deletions.wait(None)
        return "".join(sorted(e.name for e in self.top.glob("venvs/*/*") if not e.is_symlink()))


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


def test_full_cache_loses_the_heaviest_users_oldest_unused_environments(world):
    for days, name in enumerate(["ann/downloads", "ann/a", "ann/b", "ann/c", "ann/d", "ben/e"]):
        world.add(name, days, used=name == "ann/d")
    assert world.left() == "abde"


def test_environments_in_use_stay_and_do_not_displace_a_light_user(world):
    for name in "abcde":
        world.add(f"ann/{name}", 40, used=True)
    world.add("ben/f", 29)
    world.add("ben/g", 31)
    assert world.left() == "abcdef"
    world.cache.clear()
    assert world.left() == "abcde"


def test_hard_linked_packages_count_once(world):
    first, *others = (world.add(f"ann/{name}") / "data" for name in "abcdef")
    for each in others:
        each.unlink()
        each.hardlink_to(first)
    assert world.left() == "abcdef"


def test_lock_protects_a_cache_only_while_its_user_has_a_task(world):
    world.add("ann/b", 40)
    with sandbox.open_root(str(world.add("ann/a", 40, used=True).parent)) as fd:
        fcntl.flock(fd, fcntl.LOCK_SH)
        assert world.left() == "ab"
        world.live.clear()
        assert world.left() == ""


def test_link_in_a_cache_is_removed_without_its_target(world):
    target = world.add("ben/b", used=True)
    world.add("ann/a").with_name("link").symlink_to(target)
    world.cache.clear()
    assert world.left() == "b"
    assert (target / "data").exists()
    assert not list(world.top.glob("venvs/ann/*"))
