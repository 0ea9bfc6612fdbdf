"""The registry in ZooKeeper: buckets of records and a head node that fences writes.

```
/mesos-registry/head             format, epoch, claim token, transaction number
/mesos-registry/records/000000   a bucket; see buckets.py
/mesos-registry/records/000001
```

Each transaction updates its buckets and does a compare-and-set on the head. As a result:

- An old leader cannot write, because a newer claim has replaced the head.
- If a response is lost, reading the head shows whether the transaction committed. A retry is safe
  even while the first attempt is in flight, because only one can match the version.
"""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final, TypeVar

from google.protobuf.message import DecodeError

from master.core.state.registry import SECURITY_POLICY
from master.registry import buckets
from master.registry.base import (
    FORMAT,
    Claimed,
    Operation,
    Storage,
    check,
    next_epoch,
)
from master.registry.buckets import Buckets, Plan
from master.registry.session_tree import SessionTree
from master.registry.tree import Tree
from mesos_py.election.base import Backoff
from mesos_py.election.zookeeper.steps import Create, Delete, Put, Step
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import (
    Conflict,
    InternalError,
    InvalidValue,
    NotFound,
    Superseded,
    Unavailable,
)
from mesos_py.formats import UnsupportedFormat
from mesos_py.telemetry import logs
from mesos_py.v1.registry_pb2 import Head

log = logs.get("master.registry")

# The registry is a sibling of the election path, whose children must all be candidates.
SUFFIX: Final = "-registry"
_CLAIM_BYTES: Final = 16
# kazoo writes a byte to a blocking socket for each request, and reads none while disconnected. With
# Linux's default buffer size, the 279th request would block the event loop.
_READS_PER_BATCH: Final = 200
_PEEK_ATTEMPTS: Final = 10
_FIRST_RETRY_S: Final = 0.05
_MAX_RETRY_S: Final = 1.0

T = TypeVar("T")


class ZooKeeperStorage(Storage):
    """A registry backend under `path`. Each request or transaction times out after `limit_s`."""

    def __init__(
        self,
        tree: Tree,
        path: str,
        limit_s: float,
        pause: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        self._tree = tree
        self._path = path
        self._head_path = f"{path}/head"
        self._records_path = f"{path}/records"
        self._limit_s = limit_s
        self._pause = pause
        # The head last written by this term, and its version. None before a claim, and while the
        # outcome of a transaction is unknown.
        self._head: Head | None = None
        self._version = 0
        self._buckets = Buckets()
        # A cache for `peek`: the registry's head record at the last call, and the name of the
        # bucket that held the key.
        self._peeked: tuple[Head | None, str] = (None, "")
        # The token that this object's last successful `claim` wrote to the head record.
        self.own_claim = b""

    async def claim(self, at_least: int = 0) -> Claimed:
        self._head = None
        async with self._with_timeout():
            head, version = await self._claim_head(at_least)
        try:
            nodes = await self._read_all()
            async with self._with_timeout():
                now, _ = await self._read_head()
        except NotFound:
            raise self._removed_error() from None
        if now.claim != head.claim:
            raise Superseded(head.epoch, now.epoch)
        self._buckets = await self._decode(head, nodes)
        self._head, self._version, self.own_claim = head, version, head.claim
        return Claimed(head.epoch, self._buckets.records(), head.format)

    async def _decode(self, head: Head, nodes: Sequence[tuple[str, bytes]]) -> Buckets:
        if len(nodes) != head.buckets:
            text = f"is damaged: expected {head.buckets} nodes, found {len(nodes)}"
            raise self._invalid(text, self._records_path)
        try:
            # Decompressing megabytes would block the event loop.
            return await asyncio.to_thread(buckets.decode, nodes)
        except InvalidValue as error:
            raise self._invalid(error.reason, f"{self._records_path}/{error.value}") from None

    async def write(self, operations: Sequence[Operation]) -> None:
        self._require_head()
        check(operations)
        keys = {key for each in operations for key in each}
        has_policy = SECURITY_POLICY in self._buckets or SECURITY_POLICY in keys
        done = 0
        while done < len(operations):
            # Commit even an empty plan, to confirm that this master still leads.
            count, plan = await asyncio.to_thread(self._buckets.next_plan, operations[done:])
            await self._commit(
                self._steps(plan), buckets=self._buckets.after(plan), has_policy=has_policy
            )
            self._buckets.adopt(plan)
            done += count

    async def raise_epoch(self, at_least: int) -> int:
        epoch = next_epoch(self._require_head().epoch, at_least)
        await self._commit([], epoch=epoch)
        return epoch

    async def stamp(self, version: int) -> None:
        await self._commit([], new_format=version)

    async def peek(self, key: str) -> bytes | None:
        """Read a record without claiming the registry, as a standby does.

        Returns None if the record is absent or nothing was written since the last call. Raises
        Unavailable, or InvalidValue like `claim`.
        """
        async with self._with_timeout():
            try:
                head, _ = await self._read_head()
            except NotFound:
                return None
            last, name = self._peeked
            if head == last or (key == SECURITY_POLICY and head.lacks_policy):
                return None
            value = None
            if name:
                with suppress(NotFound):
                    value = buckets.find(name, await self._read_bucket(name), key)
        if value is None:
            name, value = await asyncio.to_thread(_find, await self._read_all(), key)
        # Do not cache a miss, because a concurrent write may have moved the record to another
        # bucket.
        self._peeked = (None if value is None else head, name)
        return value

    async def peek_keys(self, prefix: str) -> list[str] | None:
        """List the keys with a prefix without claiming the registry. Raises MesosPyError.

        Returns None if a concurrent write may have moved a record to a bucket that was not read.
        """
        async with self._with_timeout():
            await self._read_head()
        nodes = await self._read_all()
        async with self._with_timeout():
            names = await self._with_retries(lambda: self._tree.children(self._records_path))
        if set(names) != {name for name, _ in nodes}:
            return None
        return await asyncio.to_thread(buckets.keys_under, nodes, prefix)

    async def peek_claim(self) -> bytes | None:
        """Return the token of the latest process that claimed the registry for writing.

        Returns None if there is no registry. Raises MesosPyError.
        """
        with suppress(NotFound):
            async with self._with_timeout():
                return (await self._read_head())[0].claim
        return None

    async def peek_all(self) -> Claimed:
        """Read all records without claiming the registry. A missing registry has epoch 0.

        Raises InvalidValue like `claim`. Raises Unavailable if ZooKeeper fails, or if a leader's
        writes prevent a consistent read.
        """
        for _ in range(_PEEK_ATTEMPTS):
            try:
                async with self._with_timeout():
                    before, _version = await self._read_head()
                nodes = await self._read_all()
                async with self._with_timeout():
                    after, _version = await self._read_head()
            except NotFound:
                return Claimed(0, {})
            if before == after:
                records = (await self._decode(after, nodes)).records()
                return Claimed(after.epoch, records, after.format)
        raise Unavailable(f"registry {self._path}: a leader keeps changing it", path=self._path)

    async def close(self) -> None:
        self._buckets = Buckets()
        await self._tree.close()

    def _require_head(self) -> Head:
        if self._head is None:
            raise InternalError("the registry was not claimed")
        return self._head

    # --- The head --------------------------------------------------------------------------------

    async def _claim_head(self, at_least: int) -> tuple[Head, int]:
        """Write this term's claim to the head, and return the head and its version."""
        claim = os.urandom(_CLAIM_BYTES)
        backoff = _backoff()
        while True:
            try:
                head, version = await self._read_head()
            except NotFound:
                await self._create_empty()
                continue
            # A matching claim means that an earlier attempt succeeded but lost its response.
            if head.claim != claim:
                epoch = next_epoch(head.epoch, at_least)
                head = Head(
                    format=head.format,
                    epoch=epoch,
                    claim=claim,
                    buckets=head.buckets,
                    lacks_policy=head.lacks_policy,
                )
                put = Put(self._head_path, head.SerializeToString(), version)
                try:
                    await self._tree.commit([put])
                except Conflict:
                    continue  # Another master updated the head first.
                except Unavailable as error:
                    log.warning("retrying registry claim", why=error.message)
                    await self._pause(backoff.next())
                    continue
                version += 1
            return head, version

    async def _create_empty(self) -> None:
        """Create the nodes of an empty registry, keeping any that exist."""
        await self._with_retries(lambda: self._tree.make(self._records_path))
        head = Create(self._head_path, Head(format=FORMAT).SerializeToString())
        try:
            await self._with_retries(lambda: self._tree.commit([head]))
        except Conflict:
            pass  # Already exists.

    async def _read_head(self) -> tuple[Head, int]:
        """Sync, then return the latest head and its version. Raises NotFound."""

        async def read() -> tuple[bytes, int]:
            await self._tree.catch_up()
            return await self._tree.read(self._head_path)

        data, version = await self._with_retries(read)
        head = Head()
        try:
            head.ParseFromString(data)
        except DecodeError as error:
            raise self._invalid(f"is damaged: {error}") from None
        if not head.format:
            raise self._invalid("is damaged: it has no format")
        if head.format > FORMAT:
            text = f"has format {head.format}, and this version supports up to {FORMAT}"
            raise UnsupportedFormat("registry", self._head_path, text)
        return head, version

    # --- Transactions ----------------------------------------------------------------------------

    async def _commit(
        self,
        steps: Sequence[Step],
        *,
        epoch: int | None = None,
        buckets: int | None = None,
        new_format: int | None = None,
        has_policy: bool | None = None,
    ) -> None:
        """Atomically apply the steps and advance the head, retrying until the timeout."""
        before = self._require_head()
        head = Head()
        head.CopyFrom(before)
        head.transaction += 1
        head.format = new_format or before.format
        if has_policy is not None:
            head.lacks_policy = not has_policy
        head.epoch = before.epoch if epoch is None else epoch
        head.buckets = before.buckets if buckets is None else buckets
        put = Put(self._head_path, head.SerializeToString(), self._version)
        # The head is unknown until the transaction is confirmed.
        self._head = None
        backoff = _backoff()
        async with self._with_timeout():
            while not await self._try_commit([put, *steps], before, head):
                await self._pause(backoff.next())
        self._head = head
        self._version += 1

    async def _try_commit(self, steps: Sequence[Step], before: Head, after: Head) -> bool:
        """Attempt a transaction. Return False if it got no response and has not been applied."""
        conflict: Conflict | None = None
        try:
            await self._tree.commit(steps)
        except Conflict as error:
            conflict = error
        except Unavailable as error:
            log.warning("no response to registry transaction", why=error.message)
        else:
            return True
        try:
            now, _ = await self._read_head()
        except NotFound:
            raise self._removed_error() from None
        if now == after:
            # This attempt or an earlier unconfirmed one committed.
            return True
        if now.claim != before.claim:
            self._head = before
            raise Superseded(before.epoch, now.epoch)
        if conflict is not None or now != before:
            raise InternalError(f"registry {self._path}: modified externally: {conflict}")
        return False

    def _steps(self, plan: Plan) -> list[Step]:
        below = self._records_path
        return [
            *(Delete(f"{below}/{name}") for name in sorted(plan.removed)),
            *(Create(f"{below}/{name}", data) for name, data in plan.created.items()),
            *(Put(f"{below}/{name}", data) for name, data in plan.replaced.items()),
        ]

    # --- Reading ---------------------------------------------------------------------------------

    async def _read_all(self) -> list[tuple[str, bytes]]:
        """Read all buckets, skipping any that are deleted concurrently."""
        async with self._with_timeout():
            names = await self._with_retries(lambda: self._tree.children(self._records_path))
        found: list[bytes | BaseException] = []
        # Read concurrently, because round trips dominate. Each batch has its own timeout. With one
        # overall timeout, no master could claim a registry that has grown large.
        for start in range(0, len(names), _READS_PER_BATCH):
            async with self._with_timeout():
                reads = map(self._read_bucket, names[start : start + _READS_PER_BATCH])
                found += await asyncio.gather(*reads, return_exceptions=True)
        nodes: list[tuple[str, bytes]] = []
        for name, data in zip(names, found, strict=True):
            if isinstance(data, NotFound):
                continue
            if isinstance(data, BaseException):
                raise data
            nodes.append((name, data))
        return nodes

    async def _read_bucket(self, name: str) -> bytes:
        data, _ = await self._with_retries(lambda: self._tree.read(f"{self._records_path}/{name}"))
        return data

    async def _with_retries(self, ask: Callable[[], Awaitable[T]]) -> T:
        """Retry an idempotent request with backoff until ZooKeeper responds."""
        backoff = _backoff()
        while True:
            try:
                return await ask()
            except Unavailable as error:
                log.debug("retrying zookeeper request", why=error.message)
            await self._pause(backoff.next())

    @asynccontextmanager
    async def _with_timeout(self) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(self._limit_s):
                yield
        except TimeoutError:
            text = f"registry {self._path}: no response from zookeeper within {self._limit_s:g} s"
            raise Unavailable(text, path=self._path) from None

    # --- Errors ----------------------------------------------------------------------------------

    def _invalid(self, reason: str, path: str | None = None) -> InvalidValue:
        hint = (
            f"restore a backup, or stop all masters and remove {self._path} to start with an "
            "empty registry"
        )
        return InvalidValue("registry", path or self._head_path, f"{reason}; {hint}")

    def _removed_error(self) -> Unavailable:
        return Unavailable(f"registry {self._path}: removed externally", path=self._path)


def open_storage(zk: ZooKeeperUrl, session_timeout_s: float) -> ZooKeeperStorage:
    """Open the registry that belongs to the election at `zk`. Call within an event loop."""
    tree = SessionTree(zk, session_timeout_s, zk.path + SUFFIX)
    # After a session timeout without a response, another master may be the leader.
    return ZooKeeperStorage(tree, zk.path + SUFFIX, limit_s=session_timeout_s)


def _find(nodes: Sequence[tuple[str, bytes]], key: str) -> tuple[str, bytes | None]:
    """Return the name of the bucket that holds `key`, and the value."""
    for name, data in nodes:
        if (value := buckets.find(name, data, key)) is not None:
            return name, value
    return "", None


def _backoff() -> Backoff:
    return Backoff(_FIRST_RETRY_S, _MAX_RETRY_S, random.random)
