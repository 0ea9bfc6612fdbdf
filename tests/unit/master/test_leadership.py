"""The cycle of candidacy, leadership and renewed candidacy, with a fake election and registry."""

import asyncio
import math
from dataclasses import dataclass, field

import pytest

from master.api.operator.agent_client import AgentChannels
from master.api.server import LeaderState
from master.core.roles.policies import weight_changes
from master.flags import MasterFlags
from master.leadership import Leadership
from master.registry.memory import MemoryState, MemoryStorage
from master.term import Term, TermContext
from mesos_py.election.base import Contender, Standing
from mesos_py.errors import InvalidValue, NotLeader, Superseded, Unavailable
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import has_pending_writes


class Election(Contender):
    """One candidacy, whose outcome the test controls through `won` and `say`."""

    def __init__(self):
        self.info = None
        self.stands = asyncio.Event()
        self.won = asyncio.Event()
        self.words: asyncio.Queue[Standing] = asyncio.Queue()
        self.resigned = asyncio.Event()
        self.until_s = math.inf

    async def elected(self, info):
        self.info = info
        self.stands.set()
        await self.won.wait()

    def certain_until_s(self):
        return self.until_s

    async def watch(self):
        while (standing := await self.words.get()) is not None:
            yield standing
            if standing is Standing.LOST:
                return

    async def resign(self):
        self.resigned.set()

    def say(self, standing):
        self.words.put_nowait(standing)


class Failing(MemoryStorage):
    """Storage that raises the configured errors."""

    def __init__(self, shelf, errors):
        super().__init__(shelf)
        self.errors = errors
        self.closed = False

    async def claim(self, at_least=0):
        if "claim" in self.errors:
            raise self.errors.pop("claim")
        return await super().claim(at_least)

    async def write(self, operations):
        if "write" in self.errors:
            raise self.errors.pop("write")
        await super().write(operations)

    async def close(self):
        self.closed = True


@dataclass
class Scene:
    """Contending master and its candidacies, in order."""

    leading: LeaderState = field(default_factory=LeaderState)
    shelf: MemoryState = field(default_factory=MemoryState)
    errors: dict = field(default_factory=dict)
    elections: list = field(default_factory=list)
    storages: list = field(default_factory=list)
    terms: list = field(default_factory=list)

    def __post_init__(self):
        self.flags = MasterFlags()
        self.channels = AgentChannels()
        self.leadership = Leadership(
            self.leading,
            lambda master_id: pb.MasterInfo(id=master_id, hostname="m", port=1),
            self._contender,
            self._storage,
            self._term,
        )
        self.running = asyncio.create_task(self.leadership.run())

    def _contender(self):
        self.elections.append(Election())
        return self.elections[-1]

    def _storage(self):
        self.storages.append(Failing(self.shelf, self.errors))
        return self.storages[-1]

    def _term(self, mandate: TermContext):
        self.terms.append(Term(self.flags, mandate, self.channels, 0.0, durable=True))
        return self.terms[-1]

    async def candidacy(self, number):
        """Wait for candidacy `number` and return it."""
        await until(lambda: len(self.elections) > number)
        election = self.elections[number]
        async with asyncio.timeout(5):
            await election.stands.wait()
        return election

    async def lead(self, number=0):
        """Win that election and wait until the leader serves requests."""
        election = await self.candidacy(number)
        election.won.set()
        await until(lambda: self.leading.streams is not None)
        return election


async def until(done):
    async with asyncio.timeout(5):
        while not done():  # noqa: ASYNC110
            await asyncio.sleep(0)


@pytest.fixture
async def scene():
    made = Scene()
    yield made
    await made.leadership.stop()
    if not made.running.done():
        async with asyncio.timeout(5):
            await made.running
    assert all(storage.closed for storage in made.storages)
    assert all(election.resigned.is_set() for election in made.elections)
    await made.channels.close()


async def test_master_serves_only_after_winning_and_claiming_the_registry(scene):
    election = await scene.candidacy(0)
    with pytest.raises(NotLeader):
        scene.leading.require_streams()
    assert (scene.shelf.epoch, scene.leadership.epoch) == (0, 0)
    election.won.set()
    await until(lambda: scene.leading.streams is not None)
    assert (scene.shelf.epoch, scene.leadership.epoch) == (1, 1)
    assert scene.leadership.has_led.is_set()
    assert scene.terms[0].shell.core.cluster.info == election.info


async def test_leader_unsure_of_its_election_suspends_its_lease_without_stepping_down(scene):
    election = await scene.lead()
    term = scene.terms[0]
    election.say(Standing.LEADING)
    election.say(Standing.DOUBTFUL)
    await until(lambda: not term.lease.is_valid())
    assert scene.leading.streams is term.streams
    election.say(Standing.LEADING)
    await until(term.lease.is_valid)
    assert scene.leadership.doubts == 1


async def test_leader_lease_expires_without_renewal(scene):
    election = await scene.lead()
    assert scene.terms[0].lease.is_valid()
    election.until_s = -math.inf
    assert not scene.terms[0].lease.is_valid()


async def test_lost_leadership_ends_the_term_and_the_next_term_starts_fresh(scene):
    for number in range(3):
        election = await scene.lead(number)
        term = scene.terms[number]
        assert len(scene.terms) == number + 1
        assert scene.leadership.epoch == number + 1
        core = term.shell.core
        assert core.cluster.counters == {}
        core.cluster.drop("something")
        election.say(Standing.LOST)
        await until(lambda lost=term: lost.lease.ended.is_set())
        await until(election.resigned.is_set)
        assert scene.leading.streams is None
        assert isinstance(term.links.ended, NotLeader)
    ids = {election.info.id for election in scene.elections if election.info}
    assert len(ids) >= 3  # ids from different terms must not collide


async def test_stored_state_is_recovered_in_the_next_leader_term(scene):
    election = await scene.lead()
    core, done = scene.terms[0].shell.core, asyncio.Event()
    core.update_roles(weight_changes({"web": 3.0}), scene.terms[0].shell.now(), done.set)
    async with asyncio.timeout(5):
        await done.wait()
    assert scene.shelf.records.keys() == {"cluster", "weight/web"}
    assert scene.shelf.records["weight/web"] == reg.Weight(weight=3.0).SerializeToString()
    election.say(Standing.LOST)
    await scene.lead(1)
    assert scene.terms[1].shell.core.cluster.weights == {"web": 3.0}


async def test_failing_registry_write_callback_does_not_block_later_callbacks(scene):
    await scene.lead()
    term, done = scene.terms[0], asyncio.Event()

    def fail(now):
        raise RuntimeError("a fault of the core")

    registry, now = term.shell.core.cluster.registry, term.shell.now()
    registry.write({"weight/a": reg.Weight(weight=1.0)}, fail, now)
    registry.write({"weight/b": reg.Weight(weight=1.0)}, lambda now: done.set(), now)
    async with asyncio.timeout(5):
        await done.wait()
    assert (term.shell.failures, has_pending_writes(registry)) == (1, False)


async def test_superseded_leader_steps_down_without_confirming_its_registry_write(
    scene,
):
    await scene.lead()
    await MemoryStorage(scene.shelf).claim()
    term, reported = scene.terms[0], []
    term.shell.core.update_roles(
        weight_changes({"web": 3.0}), term.shell.now(), lambda: reported.append(1)
    )
    await until(term.lease.ended.is_set)
    assert (reported, scene.shelf.records) == ([], {})


@pytest.mark.parametrize("error", [Unavailable("no answer"), Superseded(1, 2)])
async def test_master_resigns_if_the_registry_cannot_be_claimed(scene, error):
    scene.errors["claim"] = error
    election = await scene.candidacy(0)
    election.won.set()
    await until(election.resigned.is_set)
    assert scene.terms == []


async def test_damaged_registry_stops_the_master_with_its_error(scene):
    scene.errors["claim"] = InvalidValue("registry", "x", "is damaged")
    election = await scene.candidacy(0)
    election.won.set()
    with pytest.raises(InvalidValue, match="is damaged"):
        await scene.running
    assert election.resigned.is_set()


async def test_leader_epoch_is_raised_above_a_newer_epoch_reported_by_an_agent(scene):
    await scene.lead()
    term = scene.terms[0]
    term.links.newer_epoch(41)
    await until(lambda: term.epoch == 42)
    assert (scene.shelf.epoch, scene.leadership.epoch) == (42, 42)
    assert term.shell.core.cluster.epoch == 42
    assert term.streams.agents.tail == agent_pb2.Events(epoch=42).SerializeToString()
    assert term.operator.master.term_info.epoch == 42
    term.links.newer_epoch(41)
    await asyncio.sleep(0)
    assert scene.shelf.epoch == 42


async def test_leader_steps_down_if_the_registry_confirms_a_newer_epoch_seen_by_an_agent(scene):
    await scene.lead()
    await MemoryStorage(scene.shelf).claim()
    scene.terms[0].links.newer_epoch(2)
    await until(scene.terms[0].lease.ended.is_set)
    assert scene.shelf.epoch == 2


async def test_master_stopped_during_candidacy_resigns_without_starting_a_term(scene):
    election = await scene.candidacy(0)
    await scene.leadership.stop()
    async with asyncio.timeout(5):
        await scene.running
    assert (election.resigned.is_set(), scene.terms) == (True, [])


async def test_master_stopped_while_leading_closes_its_connections_and_resigns(scene):
    election = await scene.lead()
    term = scene.terms[0]
    await scene.leadership.stop()
    async with asyncio.timeout(5):
        await scene.running
    assert isinstance(term.links.ended, Unavailable)
    assert (term.lease.ended.is_set(), election.resigned.is_set()) == (True, True)


async def test_pending_operator_call_fails_with_unavailable_when_the_leader_term_ends(scene):
    election = await scene.lead()
    term = scene.terms[0]
    term.links.on_store = lambda: None  # nothing is ever stored
    waiting = asyncio.create_task(term.operator.roles.update_weights(weights_call()))
    await asyncio.sleep(0)
    election.say(Standing.LOST)
    with pytest.raises(Unavailable, match="the outcome is unknown"):
        await waiting


def weights_call():
    call = op.Call(type=op.Call.UPDATE_WEIGHTS)
    call.update_weights.weight_infos.add(role="web", weight=2.0)
    return call
