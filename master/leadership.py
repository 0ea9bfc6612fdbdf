"""The election loop: contend for leadership, serve a term, and contend again.

The registry fences overlapping leaders. Each term starts with `Storage.claim`, after which writes
from earlier terms are rejected.
"""

from __future__ import annotations

import asyncio
import time
import uuid
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from master.api.runtime.leader_lease import LeaderLease
from master.api.runtime.shell import Shell
from master.api.server import LeaderState
from master.registry.base import Storage
from master.registry.registrar import Registrar
from master.term import Term, TermContext
from mesos_py.base.clock import SystemClock
from mesos_py.election.base import Contender, Standing
from mesos_py.errors import MesosPyError, NotLeader, Superseded, Unavailable
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("master.leadership")

# Delay before contending again after a failed term.
RETRY_S: Final = 1.0


class Leadership:
    """The runner of this master's elections and leader terms. Use from a single event loop."""

    def __init__(
        self,
        leader_state: LeaderState,
        info_of: Callable[[str], pb.MasterInfo],
        make_contender: Callable[[], Contender],
        open_storage: Callable[[], Storage],
        make_term: Callable[[TermContext], Term],
    ) -> None:
        self._leader_state = leader_state
        self._info_of = info_of
        self._make_contender = make_contender
        self._open_storage = open_storage
        self._make_term = make_term
        self._stopping = asyncio.Event()
        self._lease = LeaderLease()
        self.term: Term | None = None
        self.registrar: Registrar | None = None
        # Set when this process first becomes the leader.
        self.has_led = asyncio.Event()
        self.elections = 0
        self.doubts = 0

    @property
    def shell(self) -> Shell | None:
        """The current term's shell, or None if this master is not the leader."""
        return self.term.shell if self.term is not None else None

    @property
    def epoch(self) -> int:
        return self.term.epoch if self.term is not None else 0

    async def run(self) -> None:
        """Contend and lead until `stop`. Propagates errors that a retry would not fix."""
        while not self._stopping.is_set():
            contender = self._make_contender()
            info = self._info_of(str(uuid.uuid4()))
            succeeded = True
            try:
                await _run_until(self._stopping, contender.elected(info))
                if not self._stopping.is_set():
                    self.elections += 1
                    succeeded = await self._lead(contender, info)
            finally:
                # Give another master the chance to lead.
                await contender.resign()
            if not succeeded:
                await _run_until(self._stopping, asyncio.sleep(RETRY_S))

    async def stop(self) -> None:
        """Give up leadership gracefully and make `run` return."""
        self._leader_state.end()
        term = self.term
        if term is not None:
            stopping = Unavailable("the master is stopping")
            await term.drain(stopping)
            term.end(stopping)
        self._stopping.set()
        self._lease.end()

    # --- One term --------------------------------------------------------------------------------

    async def _lead(self, contender: Contender, info: pb.MasterInfo) -> bool:
        """Claim the registry and serve one term. Return False if a registry error ended it."""
        lease = self._lease = LeaderLease(contender.certain_until_s)
        try:
            storage = self._open_storage()
        except Unavailable as error:
            self._give_up(info, error)
            return False
        watching = asyncio.create_task(self._watch(contender, lease))
        try:
            claimed = await _run_until(lease.ended, storage.claim())
            if claimed is None:
                log.warning("leadership lost before the term began", id=info.id)
                return True
            lost = await self._serve(TermContext(info, claimed, lease), storage)
        except (Unavailable, Superseded) as error:
            lost = error
        finally:
            watching.cancel()
            await asyncio.gather(watching, return_exceptions=True)
            # Close concurrently: if ZooKeeper is down, each one runs into its timeout.
            await asyncio.gather(contender.resign(), storage.close())
        if lost is not None:
            self._give_up(info, lost)
        return lost is None

    def _give_up(self, info: pb.MasterInfo, error: MesosPyError) -> None:
        if error.message != self._leader_state.registry_error:
            log.warning("leadership given up", id=info.id, why=error.message)
        self._leader_state.registry_error = error.message
        self._leader_state.is_disk_full = "disk_full" in error.fields

    async def _watch(self, contender: Contender, lease: LeaderLease) -> None:
        """Mirror the election status into the leader lease until leadership is lost."""
        try:
            async for standing in contender.watch():
                if standing is Standing.LEADING:
                    if lease.suspended:
                        log.info("leadership confirmed")
                    lease.resume()
                elif standing is Standing.DOUBTFUL:
                    self.doubts += 1
                    log.warning("leadership in doubt; pausing until it is confirmed")
                    lease.suspend()
                else:
                    break
        except Exception:
            log.exception("the election failed")
        finally:
            lease.end()

    async def _serve(self, context: TermContext, storage: Storage) -> MesosPyError | None:
        """Serve a term. Return the error that ended it, or None if the lease ended."""
        term = self.term = self._make_term(context)
        lost: asyncio.Future[MesosPyError] = asyncio.get_running_loop().create_future()

        def on_lost(error: MesosPyError) -> None:
            if not lost.done():
                lost.set_result(error)

        links = term.links
        registrar = Registrar(storage, links.writes, term.stored, on_lost, SystemClock())
        links.on_store = registrar.wake
        links.on_newer_epoch = partial(_raise_epoch_above, term, registrar)
        registrar.start()
        self.registrar = registrar
        who = {"id": context.info.id, "epoch": term.epoch}
        term.check_registry()
        term.jobs.resume()
        self._leader_state.begin(term.streams, term.operator, term.jobs)
        self.has_led.set()
        log.info("leading", **who, monotonic_s=time.monotonic())
        try:
            return await _run_until(context.lease.ended, lost)
        finally:
            self._leader_state.end()
            term.end(NotLeader(None))
            self.term = self.registrar = None
            await registrar.stop()
            await term.jobs.wait_ended()
            await term.position_file.flush()
            log.info("not leading any more", **who, monotonic_s=time.monotonic())


def _raise_epoch_above(term: Term, registrar: Registrar, seen: int) -> None:
    """Try to raise the epoch above one that an agent has seen.

    This succeeds if the registry was wiped, and ends the term if another master leads.
    """
    if seen >= term.epoch:
        registrar.raise_epoch(seen, term.raise_epoch)


async def _run_until[T](event: asyncio.Event, work: Awaitable[T]) -> T | None:
    """Await `work`, or cancel it and return None if `event` is set first."""
    working = asyncio.ensure_future(work)
    waiting = asyncio.ensure_future(event.wait())
    try:
        await asyncio.wait({working, waiting}, return_when=asyncio.FIRST_COMPLETED)
        return working.result() if working.done() else None
    finally:
        for each in (working, waiting):
            each.cancel()
        await asyncio.gather(working, waiting, return_exceptions=True)
