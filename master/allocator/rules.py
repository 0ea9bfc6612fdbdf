"""The rules that can withhold resources, and the typed reason that says which one did."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum, auto
from typing import TYPE_CHECKING, Final, Self

from master.allocator.quantities import Quantities
from mesos_py.allocation import Window
from mesos_py.resources.vector import EMPTY

if TYPE_CHECKING:
    from master.allocator.plan.book import Book
    from master.allocator.scheduler.calendar import Booking


class Rule(StrEnum):
    """A rule that withholds resources. Each comment names the fields that its `Reason` has."""

    # The framework's mandatory needs cannot be met.
    ADMISSION = auto()
    # The agent is dedicated, or the resources are reserved, to other `roles`.
    RESERVED = auto()
    # Less than `min_offer_share` of the agent is free.
    MIN_OFFER = auto()
    # One offer may not exceed `max_offer`. This rule gives no reason, because more offers follow.
    MAX_OFFER = auto()
    # Advance reservations or maintenance (`windows`) need the resources.
    WINDOW = auto()
    # The resources are kept for the waiting work of `bookings`.
    BOOKING = auto()
    # The free CPUs belong to lending tasks.
    LOAN = auto()
    # The CPUs and memory are kept for the agent's free GPUs.
    FREE_GPUS = auto()
    # The short-task share leaves `most` to long tasks.
    SHORT_SHARE = auto()
    # The `limit` of `role` on `resource` leaves `most`.
    LIMIT = auto()
    # The guarantees of other roles leave `most` of `resource`.
    GUARANTEE = auto()
    # The stage serves only guarantees, and the role is owed nothing that is free.
    NOT_OWED = auto()
    # `role` has a `limit` on `resource` for each user. `wanted` is set if it can never fit.
    USER_LIMIT = auto()
    # `role` has a `limit` on the running jobs of each user.
    USER_JOBS = auto()
    # The plan's limits, ownership or target in `book` leave `most`, which is less than `wanted`.
    PLAN = auto()
    # The agent is smaller than a slot of `book`.
    NO_SLOT = auto()
    # Another consumer uses the agent, and the group of `book` is exclusive.
    EXCLUSIVE = auto()
    # The consumer must use the agents of `preferred` before those of `book`.
    PREFERENCE = auto()
    # The consumer has reached its target in `book`, and the consumer `role` has not.
    RIVAL = auto()


# The public skip code of each rule. See `mesos_py.allocation.SKIP_CODES`.
_CODES: Final = {
    Rule.ADMISSION: "not-admitted",
    Rule.RESERVED: "reserved",
    Rule.MIN_OFFER: "too-small",
    Rule.WINDOW: "booked",
    Rule.BOOKING: "held",
    Rule.LOAN: "held",
    Rule.FREE_GPUS: "gpu-only",
    Rule.SHORT_SHARE: "short-only",
    Rule.LIMIT: "limit",
    Rule.GUARANTEE: "quota",
    Rule.NOT_OWED: "quota",
    Rule.USER_LIMIT: "limit",
    Rule.USER_JOBS: "limit",
    Rule.PLAN: "plan",
    Rule.NO_SLOT: "plan",
    Rule.EXCLUSIVE: "plan",
    Rule.PREFERENCE: "plan",
    Rule.RIVAL: "plan",
}
USER_CAPS: Final = frozenset({Rule.USER_LIMIT, Rule.USER_JOBS})


class Reason(str):
    """The rule that withheld resources, with the data that explains it. See `Rule` for the fields.

    As a string, a reason is its skip code, such as "limit". A scheduling pass can therefore treat
    it like its other obstacles. `refusal_words` turns a reason into a sentence.
    """

    rule: Rule
    role: str
    roles: Sequence[str]
    resource: str
    limit: int
    most: Quantities
    wanted: Quantities
    windows: Sequence[Window]
    bookings: Sequence[Booking]
    book: Book | None
    preferred: Book | None

    def __new__(
        cls,
        rule: Rule,
        *,
        role: str = "",
        roles: Sequence[str] = (),
        resource: str = "",
        limit: int = 0,
        most: Quantities = EMPTY.scalars,
        wanted: Quantities = EMPTY.scalars,
        windows: Sequence[Window] = (),
        bookings: Sequence[Booking] = (),
        book: Book | None = None,
        preferred: Book | None = None,
    ) -> Self:
        made = super().__new__(cls, _CODES[rule])
        made.rule, made.role, made.roles = rule, role, roles
        made.resource, made.limit, made.most, made.wanted = resource, limit, most, wanted
        made.windows, made.bookings = windows, bookings
        made.book, made.preferred = book, preferred
        return made

    @property
    def code(self) -> str:
        """The skip code as a plain string, which keeps none of the data alive."""
        return _CODES[self.rule]
