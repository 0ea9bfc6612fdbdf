"""Monitoring of the messages from a fetcher subprocess."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from agent.fetcher.cache import Reservation
from agent.fetcher.job import Item, Job, Message
from mesos_py.base.human_units import format_size
from mesos_py.telemetry import logs

log = logs.get("agent.fetcher")

# Interval between progress reports for a long download.
REPORT_INTERVAL_S: Final = 10.0


class ProgressSink(Protocol):
    """Destination for progress messages, normally the task's stderr."""

    container_id: str

    def report(self, text: str) -> None: ...


class FetchFailed(Exception):
    """A fetcher subprocess failed to fetch `item`."""

    def __init__(self, item: Item, kind: str, reason: str) -> None:
        super().__init__(reason)
        self.item = item
        self.kind = kind
        self.reason = reason


class JobMonitor:
    """Tracks one subprocess's progress, reports it and reserves cache space."""

    def __init__(
        self,
        job: Job,
        sink: ProgressSink,
        reservation: Reservation | None,
        on_start: Callable[[Item], None],
        now_s: float,
    ) -> None:
        self._items = job["items"]
        self._sink = sink
        self._reservation = reservation
        self._on_start = on_start
        self._last: Message | None = None
        self._began_s = self._reported_s = now_s
        self.item = self._items[0]

    def on_message(self, message: Message, now_s: float) -> bool:
        """Handle a message and return whether it shows progress. Raises if the cache is full."""
        self._last = message
        self.item = self._items[message["item"]]
        shown = self.item["shown"]
        if message["what"] == "start":
            self._began_s = now_s
            self._on_start(self.item)
        elif message["what"] == "bytes":
            if self._reservation is not None:
                self._reservation.grow(max(message["bytes"], message.get("total", 0)))
            if now_s - self._reported_s >= REPORT_INTERVAL_S:
                self._reported_s = now_s
                self._report_progress(message)
            # The size is announced before the first byte and does not count as progress.
            return message["bytes"] > 0
        elif message["what"] == "got" and self.item["source"] is None:
            took_s = now_s - self._began_s
            self._sink.report(
                f"fetched {shown} ({format_size(message['bytes'])} in {took_s:.1f} s)"
            )
            log.info(
                "fetched",
                container=self._sink.container_id,
                uri=shown,
                bytes=message["bytes"],
                seconds=round(took_s, 3),
            )
        elif message["what"] == "unpacked" and not self.item.get("upload"):
            text = (
                f"unpacked {shown} ({message['entries']} entries, {format_size(message['bytes'])})"
            )
            self._sink.report(text)
        elif message["what"] == "skipped":
            self._sink.report(f"left out of {shown}: {message['why']}")
        return True

    def _report_progress(self, message: Message) -> None:
        total = message.get("total")
        of = f" of {format_size(total)}" if total is not None else ""
        self._sink.report(f"fetching {self.item['shown']}: {format_size(message['bytes'])}{of}")
        log.info(
            "fetch in progress",
            container=self._sink.container_id,
            uri=self.item["shown"],
            bytes=message["bytes"],
            total=total,
        )

    def check_result(self, errors: str, code: int | None) -> None:
        """Raise `FetchFailed` unless the exited subprocess's last message was "done"."""
        last = self._last
        if last is not None and last["what"] == "done":
            return
        if last is not None and last["what"] == "failed":
            raise FetchFailed(self.item, last["kind"], last["why"])
        log.error("fetcher subprocess crashed", code=code, errors=errors)
        reason = f"the fetcher subprocess exited unexpectedly (status {code})"
        raise FetchFailed(self.item, "other", f"{reason}: {errors}" if errors else reason)
