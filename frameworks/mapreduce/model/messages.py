"""Messages between the tracker and its workers.

They are sent as framework messages in tagged JSON. Delivery is unreliable, so requests are repeated
until they get a reply.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from frameworks.mapreduce.model.work import Counters, Segment


class Progress(msgspec.Struct, frozen=True, kw_only=True, tag="Progress"):
    """A worker's heartbeat, sent every second or two.

    It carries each running attempt's progress (0 to 1), phase, status text and counters.
    """

    attempts: Mapping[str, AttemptReport]


class AttemptReport(msgspec.Struct, frozen=True):
    progress: float
    phase: str = ""
    status: str = ""
    counters: Counters = {}


class GetMapOutputs(msgspec.Struct, frozen=True, tag="WantMaps"):
    """A reduce's periodic request for map output locations, from entry `since` on."""

    attempt: str
    since: int


class MapOutput(msgspec.Struct, frozen=True):
    """The location of one reduce's segment of a map output."""

    map: int
    attempt: str
    agent_id: str
    url: str
    path: str
    segment: Segment


class MapOutputs(msgspec.Struct, frozen=True, tag="Maps"):
    """The reply to a request for map outputs, starting at entry `since`.

    A later entry for a map replaces an earlier one whose output was lost.
    """

    attempt: str
    since: int
    outputs: tuple[MapOutput, ...]


class FetchFailed(msgspec.Struct, frozen=True, tag="FetchFailed"):
    """A report of map attempts whose output a reduce cannot fetch. The reduce keeps running."""

    attempt: str
    lost: tuple[str, ...]
    why: str


class PurgeJob(msgspec.Struct, frozen=True, tag="Forget"):
    """A request for a worker to delete a finished job's files. The reply is JobPurged."""

    job_id: str


class JobPurged(msgspec.Struct, frozen=True, tag="Forgotten"):
    job_id: str


FromWorker = Progress | GetMapOutputs | FetchFailed | JobPurged
ToWorker = MapOutputs | PurgeJob
