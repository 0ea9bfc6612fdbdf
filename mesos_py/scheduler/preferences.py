"""Framework settings that are resent on every subscription."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.scheduler import validation
from mesos_py.transport.rpc import PROTOCOL_VERSION
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1.types_pb2 import FrameworkInfo, OfferFilters, Request


class Wants:
    """A framework's `FrameworkInfo`, suppressed roles, offer filters and declared needs."""

    def __init__(self, info: FrameworkInfo) -> None:
        self._info = info
        self.suppressed: set[str] = set()
        # Set by `request_resources` and `state_waiting` respectively.
        self.needs: list[Request] = []
        self.waiting: list[Request] = []
        # Whether a REQUEST was ever made, in which case the master may still have it.
        self.stated = False
        self._min_free: OfferFilters | None = None
        self._constraints: pb.OfferConstraints.RoleConstraints | None = None

    @property
    def requests(self) -> list[Request]:
        """The entries of a REQUEST call."""
        return [*self.needs, *self.waiting]

    @property
    def roles(self) -> tuple[str, ...]:
        return validation.roles_of(self._info)

    @property
    def framework_id(self) -> str:
        return self._info.id.value

    @framework_id.setter
    def framework_id(self, value: str) -> None:
        self._info.id.value = value

    @property
    def partition_aware(self) -> bool:
        return validation.is_partition_aware(self._info)

    def info(self) -> FrameworkInfo:
        """Return a copy of the `FrameworkInfo` with the offer filters added."""
        info = FrameworkInfo()
        info.CopyFrom(self._info)
        if self._min_free is not None:
            for role in self.roles:
                info.offer_filters[role].CopyFrom(self._min_free)
        return info

    def replace_info(self, info: FrameworkInfo) -> None:
        """Replace the `FrameworkInfo`. Raises InvalidValue if an immutable field differs."""
        if info.id.value not in ("", self.framework_id):
            raise InvalidValue(
                "framework.id", info.id.value, f"cannot change from {self.framework_id!r}"
            )
        for field in ("user", "principal", "checkpoint"):
            old, new = getattr(self._info, field), getattr(info, field)
            if old != new:
                raise InvalidValue(f"framework.{field}", new, f"cannot change from {old!r}")
        info.id.CopyFrom(self._info.id)
        self._info = info
        self.suppressed.intersection_update(self.roles)

    def checked_roles(self, given: str | Iterable[str] | None) -> list[str]:
        """Return `given` as a list, or all roles for None. Raises InvalidValue for other roles."""
        if given is None:
            return list(self.roles)
        named = [given] if isinstance(given, str) else list(given)
        for role in named:
            if role not in self.roles:
                raise InvalidValue("roles", role, "is not a role of the framework")
        return named

    def set_filters(
        self,
        hosts: Sequence[str] | None,
        min_free: Resources | Sequence[Resources] | None,
        constraints: validation.RoleConstraints | None,
    ) -> None:
        """Validate and then replace all offer filters. None clears a filter."""
        filters = None if min_free is None else validation.min_free_of(min_free)
        wanted = validation.role_constraints_of(hosts, constraints)
        if wanted is not None:
            validation.check_constraints(wanted)
        self._min_free = filters
        self._constraints = wanted

    def _offer_constraints(self) -> pb.OfferConstraints | None:
        if self._constraints is None:
            return None
        return pb.OfferConstraints(role_constraints=dict.fromkeys(self.roles, self._constraints))

    def subscribe(self, client: str) -> pb.Call.Subscribe:
        return pb.Call.Subscribe(
            framework_info=self.info(),
            suppressed_roles=sorted(self.suppressed),
            offer_constraints=self._offer_constraints(),
            protocol_version=PROTOCOL_VERSION,
            client=client,
        )

    def update_framework(self) -> pb.Call.UpdateFramework:
        return pb.Call.UpdateFramework(
            framework_info=self.info(),
            suppressed_roles=sorted(self.suppressed),
            offer_constraints=self._offer_constraints(),
        )
