"""The ZooKeeper registry, on an in-memory tree that simulates loss, delay and lag.

Tests against a real ZooKeeper are in tests/system/master/test_registry_zookeeper.py.
"""

import asyncio
import random
from collections.abc import Callable, Iterable

import pytest

from master.core.state.registry import SECURITY_POLICY
from master.registry import buckets
from master.registry.base import FORMAT
from mesos_py.election.zookeeper.steps import Create, Delete, Put
from mesos_py.errors import (
    InternalError,
    InvalidValue,
    Refused,
    Superseded,
    TooLarge,
    Unavailable,
)
from mesos_py.v1.registry_pb2 import Head
from tests.kit.master.fake_tree import Fault, World
from tests.kit.master.on_fake_tree import PATH, OnFake
from tests.kit.master.storage_contract import StorageContract


def script(call: str, faults: Iterable[Fault]) -> Callable[[str], Fault]:
    """Inject the given faults into one kind of call, in order, and none after that."""
    left = list(faults)

    def fault(asked: str) -> Fault:
        return left.pop(0) if asked == call and left else Fault.NONE

    return fault


@pytest.fixture
def world():
    return World()


class TestFakeZooKeeper(StorageContract):
    @pytest.fixture
    def opening(self, world):
        return lambda: OnFake(world)


async def stored(world: World) -> dict[str, bytes]:
    return (await OnFake(world).claim()).records


# ---- What is where -----------------------------------------------------------------------


async def test_registry_znode_layout_matches_the_documentation(world):
    storage = OnFake(world)
    await storage.claim(4)
    await storage.write([{"agent/1": b"a", "maintenance": b"b"}])
    assert sorted(world.nodes) == [
        "/cluster",
        PATH,
        f"{PATH}/head",
        f"{PATH}/records",
        f"{PATH}/records/000000",
    ]
    head = Head.FromString(world.nodes[f"{PATH}/head"][0])
    assert (head.format, head.epoch, head.transaction, head.buckets) == (FORMAT, 5, 1, 1)


async def test_standby_searches_a_registry_with_jobs_only_once_it_has_a_policy(world, monkeypatch):
    leader, standby = OnFake(world), OnFake(world)
    await leader.claim()
    await leader.write([{"jobs/a": b""}])
    await leader.claim()
    with monkeypatch.context() as patch:
        patch.setattr(standby, "_read_all", lambda: pytest.fail("searched the buckets"))
        assert await standby.peek(SECURITY_POLICY) is None
    for key in (SECURITY_POLICY, "jobs/b"):
        await leader.write([{key: b"policy"}])
        assert await standby.peek(SECURITY_POLICY) == b"policy"


async def test_small_records_beside_large_ones_fit_in_one_transaction(world):
    storage = OnFake(world)
    await storage.claim()
    await storage.write([{f"jobs/{n:02}/a": random.Random(n).randbytes(65_000)} for n in range(20)])
    await storage.write([{f"jobs/{n:02}/b": b"x" for n in range(20)}])
    assert len(await stored(world)) == 40


async def test_thousand_small_operations_are_written_in_one_transaction(world):
    storage = OnFake(world)
    await storage.claim()
    before = world.commits
    await storage.write([{f"agent/{n}": b"x" * 100} for n in range(1000)])
    assert world.commits == before + 1
    assert storage.fake.largest < 1_000_000


async def test_no_op_registry_write_updates_only_the_head_znode(world):
    storage = OnFake(world)
    await storage.claim()
    await storage.write([{"agent/1": b"a"}])
    before = world.nodes
    await storage.write([{"agent/1": b"a"}, {"agent/2": None}, {}])
    different = [path for path in before if world.nodes[path] != before[path]]
    assert different == [f"{PATH}/head"]


async def test_oversized_registry_operation_is_rejected_and_later_ones_are_not_written(world):
    storage = OnFake(world)
    await storage.claim()
    with pytest.raises(TooLarge, match="record 'agent/2'"):
        await storage.write(
            [{"agent/1": b"a"}, {"agent/2": random.Random(1).randbytes(900_000)}, {"agent/3": b"c"}]
        )
    assert (await stored(world)).keys() <= {"agent/1"}


# ---- Answers that are lost ---------------------------------------------------------------

TRIES = [
    [Fault.LOST],
    [Fault.UNANSWERED],
    [Fault.LATE],
    [Fault.LOST, Fault.LATE, Fault.UNANSWERED],
    [Fault.LATE, Fault.LATE, Fault.LOST],
]


@pytest.mark.parametrize("faults", TRIES, ids=lambda f: "-".join(each.value for each in f))
async def test_registry_write_is_applied_once_despite_lost_responses(world, faults):
    storage = OnFake(world)
    await storage.claim()
    await storage.write([{"agent/1": b"1"}])
    storage.fake.fault = script("commit", [*faults])
    await storage.write([{"agent/1": b"2", "agent/2": b"2"}])
    await storage.write([{"agent/1": b"3"}])
    # The requests presumed lost arrive now, too late to apply.
    world.arrive()
    await storage.write([{"agent/3": b"3"}])
    assert await stored(world) == {"agent/1": b"3", "agent/2": b"2", "agent/3": b"3"}


@pytest.mark.parametrize("faults", TRIES, ids=lambda f: "-".join(each.value for each in f))
async def test_registry_claim_is_applied_once_despite_lost_responses(world, faults):
    await OnFake(world).claim()
    storage = OnFake(world, script("commit", faults))
    claimed = await storage.claim()
    assert claimed.epoch == 2
    world.arrive()
    await storage.write([{"agent/1": b"1"}])
    assert (await OnFake(world).claim()).epoch == 3


@pytest.mark.parametrize("faults", TRIES, ids=lambda f: "-".join(each.value for each in f))
async def test_initial_registry_znodes_are_created_once_despite_lost_responses(world, faults):
    storage = OnFake(world, script("commit", faults))
    assert (await storage.claim()).epoch == 1
    world.arrive()
    await storage.write([{"agent/1": b"1"}])
    assert await stored(world) == {"agent/1": b"1"}


@pytest.mark.parametrize("faults", TRIES, ids=lambda f: "-".join(each.value for each in f))
async def test_leader_epoch_is_raised_once_despite_lost_responses(world, faults):
    storage = OnFake(world)
    await storage.claim()
    storage.fake.fault = script("commit", [*faults])
    assert await storage.raise_epoch(10) == 11
    world.arrive()
    assert (await OnFake(world).claim()).epoch == 12


@pytest.mark.parametrize("call", ["read", "children", "catch_up", "make"])
async def test_registry_retries_idempotent_zookeeper_calls(world, call):
    first = OnFake(world, script(call, [Fault.LOST] * 3))
    await first.claim()
    await first.write([{"agent/1": b"1"}])
    second = OnFake(world, script(call, [Fault.UNANSWERED] * 3))
    assert (await second.claim()).records == {"agent/1": b"1"}


async def test_delayed_write_is_fenced_by_a_newer_registry_claim(world):
    """Deliver a partitioned leader's request after the next leader has claimed the registry."""
    first, second = OnFake(world), OnFake(world)
    await first.claim()
    first.fake.fault = script("commit", [Fault.LATE])
    first.may_retry.clear()
    writing = asyncio.ensure_future(first.write([{"agent/1": b"late"}]))
    await world.something_late.wait()
    claimed = await second.claim()
    world.arrive()
    await second.write([{"agent/2": b"second"}])
    first.may_retry.set()
    with pytest.raises(Superseded):
        await writing
    assert claimed.records == {}
    assert await stored(world) == {"agent/2": b"second"}


async def test_retry_of_a_lost_write_after_a_newer_claim_raises_superseded(world):
    first, second = OnFake(world), OnFake(world)
    await first.claim()

    def claimed_meanwhile(call: str) -> Fault:
        if call != "commit":
            return Fault.NONE
        asyncio.ensure_future(second.claim()).add_done_callback(lambda done: done.result())
        return Fault.LATE

    first.fake.fault = claimed_meanwhile
    with pytest.raises(Superseded) as caught:
        await first.write([{"agent/1": b"late"}])
    assert (caught.value.epoch, caught.value.newer) == (1, 2)
    world.arrive()
    assert await stored(world) == {}


async def test_registry_claim_overtaken_while_reading_raises_superseded(world):
    first = OnFake(world)
    await first.claim()
    await first.write([{"agent/1": b"1"}])
    second, third = OnFake(world), OnFake(world)
    overtaken = False

    def claimed_meanwhile(call: str) -> Fault:
        nonlocal overtaken
        if call == "children" and not overtaken:
            overtaken = True
            head, version = world.nodes[f"{PATH}/head"]
            newer = Head.FromString(head)
            newer.epoch, newer.claim = 3, b"third"
            world.apply([Put(f"{PATH}/head", newer.SerializeToString(), version)])
        return Fault.NONE

    second.fake.fault = claimed_meanwhile
    with pytest.raises(Superseded) as caught:
        await second.claim()
    assert (caught.value.epoch, caught.value.newer) == (2, 3)
    assert (await third.claim()).epoch == 4


# ---- No answer at all --------------------------------------------------------------------


async def test_registry_write_timeout_raises_unavailable_and_invalidates_the_claim(world):
    storage = OnFake(world, limit_s=0.05)
    await storage.claim()
    storage.fake.fault = lambda call: Fault.LOST
    with pytest.raises(Unavailable, match=r"no response from zookeeper within 0\.05 s"):
        await storage.write([{"agent/1": b"a"}])
    storage.fake.fault = lambda call: Fault.NONE
    # The outcome of the write is unknown until the next claim reads it.
    with pytest.raises(InternalError, match="was not claimed"):
        await storage.write([{"agent/2": b"a"}])
    assert (await storage.claim()).records == {}


async def test_registry_claim_timeout_raises_unavailable(world):
    storage = OnFake(world, lambda call: Fault.LOST, limit_s=0.05)
    with pytest.raises(Unavailable, match=f"registry {PATH}: no response"):
        await storage.claim()


async def test_denied_zookeeper_access_raises_refused(world):
    def refuse(call: str) -> Fault:
        raise Refused("zookeeper refuses access")

    with pytest.raises(Refused):
        await OnFake(world, refuse).claim()


# ---- Nodes that somebody else has changed ------------------------------------------------


async def test_write_to_an_externally_removed_registry_raises_unavailable(world):
    storage = OnFake(world)
    await storage.claim()
    await storage.write([{"agent/1": b"a"}])
    world.states.append({})
    with pytest.raises(Unavailable, match="removed externally"):
        await storage.write([{"agent/2": b"a"}])
    claimed = await OnFake(world).claim(7)
    assert (claimed.epoch, claimed.records) == (8, {})


async def test_externally_removed_registry_bucket_fails_writes_and_claims(world):
    storage = OnFake(world)
    await storage.claim()
    await storage.write([{"agent/1": b"a"}])
    world.apply([Delete(f"{PATH}/records/000000")])
    with pytest.raises(InternalError, match="modified externally"):
        await storage.write([{"agent/1": b"b"}])
    with pytest.raises(InvalidValue, match="expected 1 nodes, found 0; restore a backup"):
        await OnFake(world).claim()


async def test_registry_claim_fails_if_records_exist_without_a_head_node(world):
    storage = OnFake(world)
    await storage.claim()
    await storage.write([{"agent/1": b"a"}])
    world.apply([Delete(f"{PATH}/head")])
    with pytest.raises(InvalidValue, match="expected 0 nodes, found 1"):
        await OnFake(world).claim()


async def test_damaged_registry_bucket_error_names_its_path(world):
    storage = OnFake(world)
    await storage.claim()
    await storage.write([{"agent/1": b"a"}])
    world.apply([Put(f"{PATH}/records/000000", b"rubbish")])
    with pytest.raises(InvalidValue, match=f"{PATH}/records/000000'?: is damaged"):
        await OnFake(world).claim()


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\xff\xff", "is damaged"),
        (b"", "is damaged: it has no format"),
        (
            Head(format=99, epoch=3).SerializeToString(),
            "has format 99, and this version supports up to",
        ),
    ],
)
async def test_unreadable_registry_head_node_fails_the_claim_and_is_not_overwritten(
    world, data, reason
):
    await OnFake(world).claim()
    world.apply([Put(f"{PATH}/head", data)])
    with pytest.raises(InvalidValue, match=f"{PATH}/head.*{reason}"):
        await OnFake(world).claim()
    assert world.nodes[f"{PATH}/head"][0] == data


async def test_claim_completes_a_partially_created_registry(world):
    """Resume initialization after a crash at any point while the first nodes were created."""
    await OnFake(world).claim()
    full = world.states
    for state in full[: len(full) - 1]:
        assert (await OnFake(World([state])).claim()).epoch == 1


async def test_registry_claim_fails_on_a_foreign_node_among_the_records(world):
    storage = OnFake(world)
    await storage.claim()
    world.apply([Create(f"{PATH}/records/other", b"")])
    with pytest.raises(InvalidValue, match="expected 0 nodes, found 1"):
        await OnFake(world).claim()


def test_max_transaction_size_is_well_below_the_zookeeper_limit():
    assert buckets.MAX_TRANSACTION < 0.8 * 1_048_575


async def test_peek_keys_lists_a_prefix_unless_a_bucket_splits_during_the_read(world):
    leader, standby = OnFake(world), OnFake(world)
    await leader.claim()
    await leader.write([{"jobs/upload/a": b"", "jobs/other": b""}])
    read_bucket = standby._read_bucket

    async def split_first(name):
        standby._read_bucket = read_bucket
        await leader.write([{"agent/1": random.Random(1).randbytes(100_000)}])
        await standby._tree.catch_up()
        return await read_bucket(name)

    standby._read_bucket = split_first
    assert await standby.peek_keys("jobs/upload/") is None
    assert await standby.peek_keys("jobs/upload/") == ["jobs/upload/a"]


async def test_standby_master_reads_a_registry_record_without_fencing_the_leader(world):
    leader, standby = OnFake(world), OnFake(world)
    assert await standby.peek(SECURITY_POLICY) is None
    await leader.claim()
    await leader.write([{SECURITY_POLICY: b"1"}])
    assert [await standby.peek(SECURITY_POLICY) for _ in range(2)] == [b"1", None]
    # These split the bucket, so that the record moves.
    rng = random.Random(1)
    await leader.write([{f"agent/{n}": rng.randbytes(100_000)} for n in range(12)])
    await leader.write([{SECURITY_POLICY: b"2"}])
    assert await standby.peek(SECURITY_POLICY) == b"2"
