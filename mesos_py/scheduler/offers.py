"""Tracking of a scheduler's outstanding and recently ended offers."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from mesos_py.base.bounded_set import Recent
from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import Offer

# Number of ended offers whose outcome is remembered.
REMEMBERED: Final = 10_000
# The tolerance for a time limit that was converted to nanoseconds and back.
_ROUNDING_S: Final = 1e-6


def allows_duration(offer: Offer, limit_s: float | None) -> bool:
    """Return whether an offer allows a task with this time limit. None means no limit."""
    if not offer.HasField("max_task_duration"):
        return True
    allowed_s = offer.max_task_duration.nanoseconds / 1e9
    return limit_s is not None and limit_s <= allowed_s + _ROUNDING_S


class Held(NamedTuple):
    """An outstanding offer. `short` is true if it is restricted to short tasks."""

    agent_id: str
    role: str
    short: bool


class OfferBook:
    """A table of offers by id: outstanding, invalidated, or used by the scheduler."""

    def __init__(self) -> None:
        self.held: dict[str, Held] = {}
        self._gone: Recent[str, str] = Recent(REMEMBERED)
        self._used: Recent[str, str] = Recent(REMEMBERED)
        # Offers that were rescinded on this stream before the scheduler responded.
        self._rescinded: Recent[str, None] = Recent(REMEMBERED)

    def add(self, offers: Iterable[Offer]) -> None:
        for offer in offers:
            self.held[offer.id.value] = Held(
                offer.agent_id.value,
                offer.allocation_info.role,
                offer.HasField("max_task_duration"),
            )

    def lose(self, offer_id: str, why: str) -> None:
        """Invalidate an outstanding offer and record the reason."""
        if self.held.pop(offer_id, None) is not None:
            self._gone.add(offer_id, why)

    def rescind(self, offer_id: str) -> None:
        """Record that the master rescinded an offer."""
        if offer_id in self.held:
            self._rescinded.add(offer_id, None)
        self.lose(offer_id, "rescinded by the master")

    def decline(self, offer_ids: Iterable[str]) -> list[str]:
        """Mark offers as declined and return the ids to send to the master.

        Offers that were rescinded on the current stream are also included, once each.
        """
        declined = []
        for offer_id in offer_ids:
            if offer_id in self.held:
                self.use([offer_id], "declined")
                declined.append(offer_id)
            elif offer_id in self._rescinded:
                self._rescinded.discard(offer_id)
                declined.append(offer_id)
        return declined

    def lose_all(self, why: str) -> None:
        self._rescinded = Recent(REMEMBERED)
        for offer_id in self.held:
            self._gone.add(offer_id, why)
        self.held.clear()

    def use(self, offer_ids: Iterable[str], how: str) -> None:
        """Mark offers as used. `how` is the verb for later error messages, such as "declined"."""
        for offer_id in offer_ids:
            if self.held.pop(offer_id, None) is not None:
                self._used.add(offer_id, how)

    def gone(self, offer_ids: Iterable[str]) -> tuple[str, str] | None:
        """Return the id of the first invalidated offer and the reason, or None.

        Raises InvalidValue for unknown or already used offers, which are caller errors, not races.
        """
        found: tuple[str, str] | None = None
        for offer_id in offer_ids:
            if offer_id in self.held:
                continue
            how = self._used.get(offer_id)
            if how is not None:
                raise InvalidValue("offer_ids", offer_id, f"was already {how}")
            reason = self._gone.get(offer_id)
            if reason is None:
                raise InvalidValue("offer_ids", offer_id, "is not a known offer")
            found = found or (offer_id, reason)
        return found

    def common(self, offer_ids: list[str]) -> Held:
        """Return the agent, role and kind shared by outstanding offers, or raise InvalidValue."""
        first = self.held[offer_ids[0]]
        for offer_id in offer_ids[1:]:
            other = self.held[offer_id]
            if other.agent_id != first.agent_id:
                raise InvalidValue(
                    "offer_ids",
                    offer_id,
                    f"is from agent {other.agent_id} but {offer_ids[0]} is from {first.agent_id}: "
                    "all offers must be from one agent",
                )
            if other.role != first.role:
                raise InvalidValue(
                    "offer_ids",
                    offer_id,
                    f"is for role {other.role} but {offer_ids[0]} is for {first.role}: all offers "
                    "must be for one role",
                )
            if other.short != first.short:
                short, long = (offer_id, offer_ids[0])[:: 1 if other.short else -1]
                raise InvalidValue(
                    "offer_ids",
                    offer_id,
                    f"{short} is for short tasks but {long} is not: all offers must be of one kind",
                )
        return first
