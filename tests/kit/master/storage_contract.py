"""Contract tests for registry storages. Subclass `StorageContract` and define `opening`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable

import pytest

from master.registry.base import MAX_KEY_BYTES, MAX_RECORD_BYTES, Storage
from mesos_py.errors import InternalError, Superseded, TooLarge

Open = Callable[[], Storage]


class StorageContract:
    @pytest.fixture
    def opening(self) -> Open:
        """Return a function that opens another storage on this test's data."""
        raise NotImplementedError

    @pytest.fixture
    async def opened(self, opening) -> AsyncIterator[Open]:
        """Wrap `opening` so that every storage is closed after the test."""
        storages: list[Storage] = []

        def one_more() -> Storage:
            storages.append(opening())
            return storages[-1]

        yield one_more
        for each in storages:
            await each.close()

    # ---- Claims ----------------------------------------------------------------------

    async def test_first_leader_to_claim_the_registry_gets_epoch_1_and_no_records(self, opened):
        claimed = await opened().claim()
        assert (claimed.epoch, claimed.records) == (1, {})

    async def test_each_registry_claim_increments_the_leader_epoch(self, opened):
        first, second = opened(), opened()
        assert (await first.claim()).epoch == 1
        assert (await second.claim()).epoch == 2
        assert (await first.claim()).epoch == 3

    async def test_claiming_the_registry_returns_an_epoch_above_both_the_given_and_the_stored_one(
        self, opened
    ):
        storage = opened()
        assert (await storage.claim(41)).epoch == 42
        assert (await storage.claim(7)).epoch == 43
        assert (await opened().claim()).epoch == 44

    async def test_very_large_registry_epochs_are_stored_exactly(self, opened):
        assert (await opened().claim(2**61)).epoch == 2**61 + 1
        assert (await opened().claim()).epoch == 2**61 + 2

    async def test_registry_claim_beyond_the_maximum_epoch_is_rejected(self, opened):
        storage = opened()
        with pytest.raises(InternalError, match="there is no epoch after"):
            await storage.claim(2**62)
        assert (await storage.claim()).epoch == 1

    # ---- Writes ----------------------------------------------------------------------

    async def test_next_leader_to_claim_the_registry_gets_the_written_records(self, opened):
        storage = opened()
        await storage.claim()
        await storage.write([{"agent/1": b"one", "weight/a": b""}, {"agent/2": b"two"}])
        written = {"agent/1": b"one", "agent/2": b"two", "weight/a": b""}
        assert (await storage.claim()).records == written
        assert (await opened().claim()).records == written

    async def test_later_registry_operations_overwrite_and_delete_records(self, opened):
        storage = opened()
        await storage.claim()
        await storage.write([{"agent/1": b"a", "agent/2": b"a"}, {"agent/1": b"b"}])
        await storage.write([{"agent/2": None, "agent/3": b"c"}, {"agent/3": None}])
        assert (await opened().claim()).records == {"agent/1": b"b"}

    async def test_deleted_registry_record_can_be_written_again(self, opened):
        storage = opened()
        await storage.claim()
        await storage.write([{"agent/1": b"a"}, {"agent/1": None}, {"agent/1": b"b"}])
        assert (await opened().claim()).records == {"agent/1": b"b"}

    async def test_deleting_a_missing_registry_record_is_a_no_op(self, opened):
        storage = opened()
        await storage.claim()
        await storage.write([{"agent/1": None}, {}])
        assert (await opened().claim()).records == {}

    async def test_empty_registry_write_is_a_no_op(self, opened):
        storage = opened()
        await storage.claim()
        await storage.write([])
        assert (await opened().claim()).records == {}

    async def test_arbitrary_registry_keys_and_values_round_trip(self, opened):
        storage = opened()
        await storage.claim()
        records = {
            "weight/eng/äöü 🚀": bytes(range(256)),
            "weight/*": b"\0",
            "weight/a'b\"c;--\n/../%s": b"x",
            "maintenance": b"",
        }
        await storage.write([records])
        assert (await opened().claim()).records == records

    async def test_large_registry_batches_of_mixed_sizes_are_stored(self, opened):
        storage = opened()
        await storage.claim()
        operations = [{f"agent/{n}": bytes([n % 256]) * (n % 700)} for n in range(3000)]
        await storage.write(operations)
        await storage.write([{f"agent/{n}": None} for n in range(0, 3000, 2)])
        expected = {f"agent/{n}": bytes([n % 256]) * (n % 700) for n in range(1, 3000, 2)}
        assert (await opened().claim()).records == expected

    async def test_registry_write_without_a_leadership_claim_is_rejected(self, opened):
        storage = opened()
        with pytest.raises(InternalError, match="not claimed"):
            await storage.write([{"agent/1": b"a"}])
        with pytest.raises(InternalError, match="not claimed"):
            await storage.raise_epoch(5)
        claimed = await opened().claim()
        assert (claimed.epoch, claimed.records) == (1, {})

    # ---- Fencing ---------------------------------------------------------------------

    async def test_superseded_leader_cannot_write_to_the_registry_or_raise_the_epoch(self, opened):
        first, second = opened(), opened()
        await first.claim()
        await first.write([{"agent/1": b"first"}])
        await second.claim()
        with pytest.raises(Superseded) as caught:
            await first.write([{"agent/1": b"late", "agent/2": b"late"}])
        assert (caught.value.epoch, caught.value.newer) == (1, 2)
        with pytest.raises(Superseded):
            await first.raise_epoch(100)
        await second.write([{"agent/3": b"second"}])
        claimed = await opened().claim()
        assert claimed.epoch == 3
        assert claimed.records == {"agent/1": b"first", "agent/3": b"second"}

    async def test_superseded_leader_is_rejected_even_for_no_op_registry_writes(self, opened):
        first, second = opened(), opened()
        await first.claim()
        await first.write([{"agent/1": b"first"}])
        await second.claim()
        await second.write([{"agent/1": b"second", "agent/2": b"second"}])
        # These writes are no-ops in the old leader's stale view, but not in the storage.
        for operation in ({"agent/1": b"first"}, {"agent/2": None}):
            with pytest.raises(Superseded):
                await first.write([operation])

    async def test_superseded_leader_can_claim_the_registry_again(self, opened):
        first, second = opened(), opened()
        await first.claim()
        await second.claim()
        await second.write([{"agent/1": b"second"}])
        with pytest.raises(Superseded):
            await first.write([{"agent/1": b"late"}])
        assert (await first.claim()).records == {"agent/1": b"second"}
        await first.write([{"agent/1": b"first"}])
        assert (await opened().claim()).records == {"agent/1": b"first"}

    async def test_leader_can_write_to_the_registry_after_raising_its_epoch(self, opened):
        first, second = opened(), opened()
        await first.claim()
        assert await first.raise_epoch(40) == 41
        await first.write([{"agent/1": b"a"}])
        assert await first.raise_epoch(3) == 42
        claimed = await second.claim()
        assert (claimed.epoch, claimed.records) == (43, {"agent/1": b"a"})
        with pytest.raises(Superseded) as caught:
            await first.write([{"agent/1": b"late"}])
        assert (caught.value.epoch, caught.value.newer) == (42, 43)

    # ---- Limits ----------------------------------------------------------------------

    async def test_oversized_registry_record_is_named_and_fails_its_whole_operation(self, opened):
        storage = opened()
        await storage.claim()
        with pytest.raises(TooLarge, match="record 'agent/big'") as caught:
            await storage.write([{"agent/1": b"a", "agent/big": bytes(MAX_RECORD_BYTES + 1)}])
        assert caught.value.fields["record"] == "agent/big"
        with pytest.raises(TooLarge, match="a key has at most"):
            await storage.write([{"agent/" + "x" * MAX_KEY_BYTES: b"a"}])
        assert (await opened().claim()).records == {}

    # ---- Closing ---------------------------------------------------------------------

    async def test_registry_storage_close_is_idempotent(self, opened):
        storage = opened()
        await storage.claim()
        await storage.close()
        await storage.close()
