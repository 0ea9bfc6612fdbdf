"""Assignment of records to buckets, the writes of a transaction, and the transaction size limit."""

import random

import pytest
import zstandard

from master.registry import buckets
from master.registry.buckets import MAX_TRANSACTION, SPLIT_BYTES, Buckets, decode
from mesos_py.errors import InvalidValue, TooLarge
from tests.kit.master.agents_records import agent_records


class Nodes:
    """Buckets, and the nodes that result from applying their plans."""

    def __init__(self) -> None:
        self.buckets = Buckets()
        self.data: dict[str, bytes] = {}
        self.plans: list[buckets.Plan] = []

    def write(self, *operations) -> None:
        done = 0
        while done < len(operations):
            count, plan = self.buckets.next_plan(operations[done:])
            assert count > 0
            assert plan.size <= MAX_TRANSACTION
            # Only missing nodes are created, and only existing ones are replaced or removed.
            assert not plan.created.keys() & self.data.keys()
            assert plan.replaced.keys() | plan.removed <= self.data.keys()
            after = self.buckets.after(plan)
            self.buckets.adopt(plan)
            self.data.update(plan.created)
            self.data.update(plan.replaced)
            for name in plan.removed:
                del self.data[name]
            self.plans.append(plan)
            done += count
            assert len(self.data) == len(self.buckets) == after

    def read(self) -> dict[str, bytes]:
        again = decode(self.data.items())
        assert again.sizes == self.buckets.sizes
        assert again.records() == self.buckets.records()
        return again.records()


def noise(count: int, seed: int = 0) -> bytes:
    """Return deterministic, incompressible bytes."""
    return random.Random(seed).randbytes(count)


@pytest.fixture
def nodes():
    return Nodes()


def test_small_registry_is_stored_in_a_single_bucket(nodes):
    nodes.write(
        {"weight/x": b"b", "agent/1": b"a", "maintenance": b"c"}, {"agent/2": b"d", "": b""}
    )
    assert sorted(nodes.data) == ["000000"]
    assert nodes.read() == {
        "": b"",
        "agent/1": b"a",
        "agent/2": b"d",
        "maintenance": b"c",
        "weight/x": b"b",
    }


def test_no_op_registry_change_writes_nothing(nodes):
    nodes.write({"agent/1": None})
    assert nodes.plans[-1].size == 0
    nodes.write({"agent/1": b"a"})
    nodes.write({"agent/1": b"a", "agent/2": None}, {"weight/x": None})
    assert nodes.plans[-1].size == 0
    assert len(nodes.data) == 1


def test_registry_bucket_over_the_size_threshold_is_split(nodes):
    records = {f"agent/{n}": noise(SPLIT_BYTES // 8, n) for n in range(200)}
    for key, data in records.items():
        nodes.write({key: data})
    assert nodes.read() == records
    assert all(len(data) <= SPLIT_BYTES for data in nodes.data.values())
    # Buckets are half full at worst.
    assert len(nodes.data) < 2.5 * sum(map(len, nodes.data.values())) / SPLIT_BYTES


def test_registry_change_rewrites_only_the_affected_bucket(nodes):
    nodes.write({f"agent/{n}": noise(1000, n) for n in range(100)})
    assert len(nodes.data) > 10
    nodes.write({"agent/50": b"b"})
    assert (len(nodes.plans[-1].replaced), len(nodes.plans[-1].created)) == (1, 0)


def test_batch_of_adjacent_keys_writes_each_registry_bucket_once(nodes):
    nodes.write({f"agent/{n:03}": noise(1000, n) for n in range(0, 100, 2)})
    before = len(nodes.data)
    nodes.write(*({f"agent/{50:03}.{n}": noise(1000, n)} for n in range(50)))
    plan = nodes.plans[-1]
    assert (len(plan.replaced), len(nodes.data) - before) == (1, len(plan.created))


def test_empty_registry_buckets_are_removed_except_the_first(nodes):
    records = {f"agent/{n}": noise(900, n) for n in range(100)}
    nodes.write(records)
    assert len(nodes.data) > 10
    nodes.write(dict.fromkeys(list(records)[1:]))
    nodes.write({"agent/0": None})
    assert nodes.read() == {}
    assert list(nodes.data) == ["000000"]
    nodes.write({"agent/5": b"again", "a": b"a"})
    assert nodes.read() == {"a": b"a", "agent/5": b"again"}


def test_registry_key_in_a_removed_buckets_range_goes_to_the_preceding_bucket(nodes):
    records = {f"agent/{n:02}": noise(900, n) for n in range(30)}
    nodes.write(records)
    (second,) = (
        n for n, b in nodes.buckets._buckets.items() if b.begin == nodes.buckets._begins[1]
    )
    inside = list(nodes.buckets._buckets[second].records)
    nodes.write(dict.fromkeys(inside))
    assert second not in nodes.data
    nodes.write({inside[0]: b"again"})
    assert list(nodes.plans[-1].replaced) == ["000000"]
    left = {key: value for key, value in records.items() if key not in inside}
    assert nodes.read() == left | {inside[0]: b"again"}


def test_registry_bucket_name_is_not_reused_in_the_transaction_that_removes_it(nodes):
    """Remove the newest bucket in the same transaction that creates another."""
    nodes.write({f"agent/{n:02}": noise(900, n) for n in range(30)})
    newest = max(nodes.data)
    inside = nodes.buckets._buckets[newest].records
    nodes.write(dict.fromkeys(inside) | {f"agent/00.{n}": noise(900, n) for n in range(20)})
    assert nodes.plans[-1].removed == {newest}
    assert newest not in nodes.plans[-1].created
    nodes.read()


def test_oversized_registry_record_gets_its_own_bucket(nodes):
    nodes.write({"agent/1": b"a", "agent/2": noise(MAX_TRANSACTION - 2000), "agent/3": b"c"})
    assert nodes.read()["agent/2"] == noise(MAX_TRANSACTION - 2000)
    nodes.write({"agent/1": b"b"})
    assert nodes.plans[-1].size < SPLIT_BYTES


def test_oversized_registry_operation_is_rejected_naming_its_largest_record(nodes):
    nodes.write({"agent/1": b"a"})
    with pytest.raises(TooLarge, match="record 'agent/big' of 900000 bytes, with 1 more") as caught:
        nodes.write({"agent/1": None, "agent/big": noise(900_000)})
    assert caught.value.fields["record"] == "agent/big"
    assert nodes.read() == {"agent/1": b"a"}


def test_large_compressible_registry_record_is_accepted(nodes):
    nodes.write({"maintenance": b"machine" * 1_000_000})
    assert nodes.read() == {"maintenance": b"machine" * 1_000_000}


def test_oversized_registry_batch_is_split_into_ordered_transactions(nodes):
    operations = [{f"agent/{n}": noise(200_000, n)} for n in range(10)]
    nodes.write(*operations, {"agent/0": b"last"})
    assert 3 <= len(nodes.plans) <= 6
    assert nodes.read()["agent/0"] == b"last"
    assert len(nodes.read()) == 10


def test_registry_batch_that_fits_only_when_compressed_is_written(nodes):
    """Estimate first by raw size; existing records also count."""
    nodes.write(*({f"agent/{n}": bytes(200_000)} for n in range(10)))
    assert nodes.read() == {f"agent/{n}": bytes(200_000) for n in range(10)}


def test_registry_batch_is_split_further_if_its_size_was_underestimated(nodes, monkeypatch):
    monkeypatch.setattr(Buckets, "_estimate_fitting", lambda self, operations: len(operations))
    nodes.write(*({f"agent/{n}": noise(200_000, n)} for n in range(10)))
    assert len(nodes.plans) > 2
    assert len(nodes.read()) == 10


@pytest.mark.long
def test_six_thousand_agents_are_stored_with_low_write_amplification(nodes):
    """Write in batches, as when a cluster is set up, then one at a time."""
    records = list(agent_records(6_000).items())
    for at in range(0, len(records), 2_000):
        nodes.write(*({key: value} for key, value in records[at : at + 2_000]))
    sizes = list(nodes.data.values())
    assert max(map(len, sizes)) <= SPLIT_BYTES
    assert len(sizes) < 30
    # Each record was written little more than once.
    assert sum(plan.size for plan in nodes.plans) < 2 * sum(map(len, sizes))
    nodes.write({records[7][0]: None})
    assert nodes.plans[-1].size < 2 * SPLIT_BYTES
    # One operation may plausibly touch this many records, in any buckets.
    nodes.write({key: b"gone" for key, _ in records[1000:1060]})
    expected = dict(records) | {key: b"gone" for key, _ in records[1000:1060]}
    del expected[records[7][0]]
    # Compare outside the assert, because pytest's diff would take minutes.
    same = nodes.read() == expected
    assert same


# ---- Damage ------------------------------------------------------------------------------


def packed(begin: str, *keys: str) -> bytes:
    return buckets._encode(begin, dict.fromkeys(keys, b"x"))


@pytest.mark.parametrize(
    "data",
    [b"", b"rubbish", packed("b", "b1")[:-1], packed("b", "b1")[:-3] + b"\0\0\0"],
    ids=["empty", "rubbish", "cut off", "other checksum"],
)
def test_corrupt_registry_znode_error_names_the_znode(data):
    with pytest.raises(InvalidValue, match="registry: '000001': is damaged"):
        decode([("000000", packed("", "a")), ("000001", data)])


def test_registry_znode_with_unparsable_content_is_reported_as_damaged():
    with pytest.raises(InvalidValue, match="registry: '000000': is damaged"):
        decode([("000000", zstandard.compress(b"\xff\xff\xff"))])


def test_registry_znode_with_an_unexpected_name_is_reported_as_damaged():
    with pytest.raises(InvalidValue, match="registry: 'other': is damaged"):
        decode([("other", packed("", "a"))])


@pytest.mark.parametrize(
    ("first", "second", "what"),
    [
        (
            packed("", "a", "x"),
            packed("b", "b1"),
            "'000000': is damaged: 'x' is outside its key range",
        ),
        (packed("", "a"), packed("b", "a1"), "'000001': is damaged: 'a1' is outside its key range"),
        (packed("a", "a1"), packed("b", "b1"), "'000000': is damaged: it begins at 'a'"),
        (packed("", "a"), packed("", "b"), "is damaged: it begins at ''"),
    ],
)
def test_inconsistent_registry_bucket_key_ranges_are_reported_as_damaged(first, second, what):
    with pytest.raises(InvalidValue, match=what):
        decode([("000000", first), ("000001", second)])


def test_decoding_no_registry_buckets_yields_no_records():
    assert decode([]).records() == {}
