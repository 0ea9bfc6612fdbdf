"""Batch blocking work for many tasks, in one thread for each Unix user.

A change of service endpoints can affect every task on an agent. Without batching, switching between
the thread and the event loop would cost more than the work itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeVar

from agent.sharing.threads import TenantThreads

T = TypeVar("T")
type _Item = tuple[Callable[[], Any], "asyncio.Future[Any]"]

# A batch starts once no work has arrived for _PAUSE_S, or after _MAX_PAUSES such pauses.
_PAUSE_S: Final = 0.02
_MAX_PAUSES: Final = 25


class Batches:
    """Collects blocking calls into one batch per user. Must be used on the event loop."""

    def __init__(self) -> None:
        self._threads = TenantThreads("templates")
        self._open: dict[str, list[_Item]] = {}

    def run(self, user: str, work: Callable[[], T]) -> asyncio.Future[T]:
        """Run `work` soon, after the user's earlier work."""
        loop = asyncio.get_running_loop()
        if user not in self._open:
            loop.call_later(_PAUSE_S, self._start, user, 1, _MAX_PAUSES)
        done: asyncio.Future[T] = loop.create_future()
        self._open.setdefault(user, []).append((work, done))
        return done

    def _start(self, user: str, size: int, pauses: int) -> None:
        if pauses and size < len(items := self._open[user]):
            asyncio.get_running_loop().call_later(
                _PAUSE_S, self._start, user, len(items), pauses - 1
            )
            return
        items = [each for each in self._open.pop(user) if not each[1].cancelled()]
        running = self._threads.submit(hash(user), lambda: [_attempt(work) for work, _ in items])
        asyncio.wrap_future(running).add_done_callback(partial(_finish, items))


def _attempt(work: Callable[[], object]) -> object:
    try:
        return work()
    except Exception as error:
        return error


def _finish(items: list[_Item], outcomes: asyncio.Future[list[object]]) -> None:
    for (_, done), outcome in zip(items, outcomes.result(), strict=True):
        if done.cancelled():
            continue
        if isinstance(outcome, Exception):
            done.set_exception(outcome)
        else:
            done.set_result(outcome)
