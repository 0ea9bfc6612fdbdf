"""Agent crashes before or after each disk write of a volume operation.

The next run has whatever was checkpointed: those volumes exist with their contents, and no
leftovers of other volumes are in the way.
"""

import itertools
import os
from pathlib import Path

import pytest

from agent.core.state.volume_mounts import VolumeKey
from agent.volumes.store import VolumeStore
from tests.kit.agent import core
from tests.kit.agent.volumes import VolumeWorld, ads_volume, agent_with_disk
from tests.kit.master.reserving import create, destroy

WRITES = ("mkdir", "rename", "rmdir", "fsync", "unlink")
BOTH = ads_volume() + ads_volume("v2")

# The initial operations, the operations of one step, and the resulting volumes, each with whether
# it still has its original contents.
CASES = {
    "create": ([], [create(BOTH)], {"v1": False, "v2": False}),
    "destroy": ([create(BOTH)], [destroy(BOTH)], {}),
    "destroy one": ([create(BOTH)], [destroy(ads_volume())], {"v2": True}),
    "anew": (
        [create(BOTH)],
        [destroy(ads_volume()), create(ads_volume())],
        {"v1": False, "v2": True},
    ),
    "anew and away": (
        [create(ads_volume())],
        [destroy(ads_volume()), create(ads_volume()), destroy(ads_volume())],
        {},
    ),
    "for nothing": ([], [create(ads_volume()), destroy(ads_volume())], {}),
    "anew twice": (
        [create(ads_volume())],
        [destroy(ads_volume()), create(ads_volume()), destroy(ads_volume()), create(ads_volume())],
        {"v1": False},
    ),
}


class Died(BaseException):
    """A simulated kill -9."""


class Fate:
    """A simulated agent crash at a chosen disk write."""

    def __init__(self, monkeypatch):
        self._left = None
        self._after = False
        # Real fsyncs would take minutes in total.
        monkeypatch.setattr(os, "fsync", lambda fd: None)
        for name in WRITES:
            monkeypatch.setattr(os, name, self._mortal(getattr(os, name)))

    def _mortal(self, write):
        def call(*args, **more):
            if self._left is None:
                return write(*args, **more)
            self._left -= 1
            if self._left < 0 and not self._after:
                raise Died
            result = write(*args, **more)
            if self._left < 0:
                raise Died
            return result

        return call

    def meets(self, action, number, *, after):
        """Run the action and return whether it crashed at the given write."""
        self._left, self._after = number, after
        try:
            action()
        except Died:
            return True
        finally:
            self._left = None
        return False


@pytest.fixture
def fate(monkeypatch):
    monkeypatch.setattr(core, "agent_info", agent_with_disk)
    return Fate(monkeypatch)


class Machine:
    """An agent and its disk. Each initial volume contains a file named "kept"."""

    def __init__(self, work_dir, before):
        work_dir.mkdir()
        self.store = VolumeStore(str(work_dir))
        self.roles = work_dir / "volumes/roles"
        self.world = VolumeWorld(self.store)
        self.world.apply(*before)
        self.first = {key.volume_id: True for key in self.world.core.saved_volumes()[0]}
        for volume_id in self.first:
            (self.roles / "ads" / volume_id / "kept").write_text("x")
        self.records = dict(self.world.records)

    def do(self, infos):
        """Act as the shell: handle the operations, write the checkpoint and run the effects."""
        self.world.order(*infos)
        self.world.collect()
        for effect in self.world.effects:
            if hasattr(effect, "generation"):
                assert self.store.erase([effect.generation]) == []

    def restart(self):
        self.world.restart()
        return self.store.recover(*self.world.core.saved_volumes())

    @property
    def written(self):
        return self.world.records != self.records

    def found(self):
        """Return each volume with whether it still has its original contents."""
        known = {key.volume_id for key in self.world.core.saved_volumes()[0]}
        places = {each.name for each in self.roles.glob("*/*")}
        assert places == known
        return {each: (self.roles / "ads" / each / "kept").exists() for each in known}


def settled(machine, after):
    """Check that the restarted agent matches its checkpoint and can continue from it."""
    assert machine.found() == (after if machine.written else machine.first)
    assert machine.store.erase(()) == []
    for name in (".destroyed", ".trash"):
        assert not list(Path(machine.roles.parent, name).glob("*"))
    missing = {"v1", "v2"} - machine.found().keys()
    for volume_id in missing:
        assert not machine.world.apply(create(ads_volume(volume_id)))
    for volume_id in ("v1", "v2"):
        assert not machine.world.apply(destroy(ads_volume(volume_id)))
    assert machine.restart() == []
    assert machine.found() == {}


@pytest.mark.parametrize("after", [False, True], ids=["before", "after"])
@pytest.mark.parametrize("case", CASES)
@pytest.mark.long
@pytest.mark.extended_except("after")
def test_volumes_match_the_checkpoint_after_a_crash_at_any_write(fate, tmp_path, case, after):
    before, infos, then = CASES[case]
    written = set()
    for number in itertools.count():
        machine = Machine(tmp_path / str(number), before)
        if not fate.meets(lambda: machine.do(infos), number, after=after):  # noqa: B023
            break
        assert machine.restart() == []
        written.add(machine.written)
        settled(machine, then)
    settled(machine, then)
    # The crashes hit both sides of the checkpoint write, where both sides have work to do.
    assert number > 3
    assert False in written


@pytest.mark.parametrize("case", ["destroy one", "anew and away"])
@pytest.mark.long
@pytest.mark.extended
def test_volumes_match_the_checkpoint_after_a_second_crash_in_recovery(fate, tmp_path, case):
    before, infos, then = CASES[case]
    for first in itertools.count():
        for second in itertools.count():
            machine = Machine(tmp_path / f"{first}-{second}", before)
            died = fate.meets(lambda: machine.do(infos), first, after=True)  # noqa: B023
            again = died and fate.meets(machine.restart, second, after=True)
            assert machine.restart() == []
            settled(machine, then)
            if not again:
                break
        if not died:
            break


def test_volume_is_restored_if_its_destruction_was_not_checkpointed(fate, tmp_path):
    """Also discard its replacement, which was not checkpointed either."""
    machine = Machine(tmp_path / "x", [create(ads_volume())])
    machine.world.order(destroy(ads_volume()), create(ads_volume()))
    assert not (machine.roles / "ads/v1/kept").exists()
    assert machine.restart() == []
    assert (machine.roles / "ads/v1/kept").exists()
    assert machine.world.core.saved_volumes()[0] == {VolumeKey("ads", "v1")}
