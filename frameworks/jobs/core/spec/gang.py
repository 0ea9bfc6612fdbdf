"""The `gang` setting of a batch job."""

from __future__ import annotations

from typing import Final, NamedTuple

from mesos_py.config import fields
from mesos_py.errors import InvalidValue

# Limits a gang's size, because all members are placed in one scheduling round, which blocks API
# requests.
MAX_MEMBERS: Final = 1024


class Gang(NamedTuple):
    """The options of a gang. `per_agent` is 0 for no limit.

    `same` and `prefer_same` name an agent attribute, such as a rack. All members must (`same`) or
    should (`prefer_same`) run on agents with the same value. At most one of the two is set.

    The members of an `independent` gang only start together. After that they are the indices of an
    ordinary run, which fail and restart separately.
    """

    per_agent: int
    torch: bool
    until_leader_exits: bool
    same: str
    prefer_same: str
    independent: bool = False

    @property
    def attribute(self) -> str:
        """The agent attribute, such as a rack, that the members must or should share, or ""."""
        return self.same or self.prefer_same


def parse_gang(value: object, network: str) -> Gang | None:
    """Validate `gang`, which is a boolean or a table."""
    if value is False:
        return None
    if not isinstance(value, bool | dict):
        raise InvalidValue("gang", value, "must be true, false or a table such as { torch = true }")
    given = fields.table("gang", {} if value is True else value, Gang._fields)
    per_agent = 0
    if "per_agent" in given:
        per_agent = fields.integer("gang.per_agent", given["per_agent"], 1, MAX_MEMBERS)
    gang = Gang(
        per_agent,
        fields.boolean("gang.torch", given.get("torch", False)),
        fields.boolean("gang.until_leader_exits", given.get("until_leader_exits", False)),
        fields.name("gang.same", given["same"]) if "same" in given else "",
        fields.name("gang.prefer_same", given["prefer_same"]) if "prefer_same" in given else "",
        fields.boolean("gang.independent", given.get("independent", False)),
    )
    if gang.independent:
        reason = "cannot be combined with gang.independent"
        fields.refuse(given, ("per_agent", "torch", "until_leader_exits"), reason, "gang.")
    if gang.same:
        fields.refuse(given, ("prefer_same",), "cannot be combined with gang.same", "gang.")
    if gang.torch and network != "host":
        raise InvalidValue("network", network, "must be host, because PyTorch uses random ports")
    return gang
