"""Which package caches the agent removes."""

import fcntl
import os
import time

import pytest

from agent import venvs
from agent.os_level import sandbox
from agent.sandboxes.deletions import Deletions
from agent.sandboxes.venv_cache import VenvCache

DAY, SIZE = 86_400, 2**17


class World:
    def __init__(self, top):
        self.top, self.live, self.deletions = top, [], Deletions(str(top))
        self.cache = VenvCache(top, int(4.5 * SIZE), lambda: self.live, self.deletions)

    def add(self, user, units=1, days=0, folder=venvs.DOWNLOADS):
        (path := self.top / "venvs" / user / folder).mkdir(parents=True)
        (path / "data").write_bytes(os.urandom(units * SIZE))
        os.utime(path.parent, (time.time() - days * DAY,) * 2)
        return path

    def start_task(self, uid=-1):
        self.live.append(self.top / "task")
        self.live[-1].mkdir()
        os.chown(self.live[-1], uid, -1)

    def left(self):
        self.cache.prune(time.time())
        self.deletions.wait(None)
        return sorted(f"{each.parent.name}/{each.name}" for each in self.top.glob("venvs/*/*"))


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


def test_largest_cache_is_removed_above_the_limit(world):
    world.add("ann", 3)
    world.add("ben", 1)
    assert world.left() == ["ann/downloads", "ben/downloads"]
    world.add("cat", 2)
    assert world.left() == ["ben/downloads", "cat/downloads"]


def test_cache_is_removed_after_thirty_idle_days(world):
    world.add("ann", days=29)
    world.add("ben", days=31)
    assert world.left() == ["ann/downloads"]


@pytest.mark.needs("root")
def test_cache_in_use_stays_and_does_not_displace_a_light_user(world):
    os.chown((downloads := world.add("ann", 5, days=40)).parent, 4321, -1)
    world.start_task(4321)
    (world.live[0] / "installed").hardlink_to(downloads / "data")
    world.add("ben")
    assert world.left() == ["ann/downloads", "ben/downloads"]
    world.cache.clear()
    assert world.left() == ["ann/downloads"]


def test_full_disk_takes_the_unused_downloads_of_a_user_who_has_a_task(world):
    cache = world.add("ann", 3).parent
    world.add("ann", folder=venvs.INTERPRETERS)
    world.start_task()
    with sandbox.open_root(str(cache)) as build:
        fcntl.flock(build, fcntl.LOCK_SH)
        world.cache.clear()
        assert (cache / venvs.DOWNLOADS).exists()
    world.cache.clear()
    assert world.left() == ["ann/python"]


def test_shared_environment_of_an_older_release_stays_until_its_user_is_idle(world):
    world.add("ann", folder=venvs.INTERPRETERS)
    world.add("ann", folder="key").with_name("task").symlink_to("key")
    world.start_task()
    assert world.left() == ["ann/key", "ann/python", "ann/task"]
    world.live.clear()
    assert world.left() == ["ann/python"]


def test_hard_linked_packages_count_once(world):
    data = world.add("ann", 3) / "data"
    data.with_name("link").hardlink_to(data)
    assert world.left() == ["ann/downloads"]


def test_lock_does_not_protect_the_cache_of_a_user_without_tasks(world):
    with sandbox.open_root(str(world.add("ann", days=40).parent)) as fd:
        fcntl.flock(fd, fcntl.LOCK_SH)
        assert world.left() == []


def test_link_in_a_cache_is_removed_without_its_target(world):
    target = world.add("ben")
    world.add("ann").with_name("link").symlink_to(target)
    assert world.left() == ["ann/downloads", "ben/downloads"]
    assert (target / "data").exists()


def test_only_a_cache_that_was_unsynced_in_an_earlier_boot_is_removed_at_start(world):
    world.add("ann").with_name(f"{venvs.UNSYNCED_PREFIX}earlier").touch()
    world.add("ben").with_name(venvs.unsynced_marker()).touch()
    world.add("cat")
    world.cache.recover()
    assert world.left() == ["ben/downloads", "cat/downloads"]
