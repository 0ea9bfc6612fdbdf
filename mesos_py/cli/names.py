"""Matching of user-supplied names and abbreviated ids.

An argument is tried in this order: as a full id, as a name, as the part of an id after the last
dash ("S0", "0001"), and as an id prefix.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from mesos_py.base.human_units import listed
from mesos_py.errors import Conflict, NotFound


class Named(NamedTuple):
    """The id, name and alias of a candidate, with `detail` to show if a match is ambiguous."""

    id: str
    name: str
    detail: str = ""
    alias: str = ""


def resolve[T](kind: str, text: str, things: Sequence[T], named: Callable[[T], Named]) -> T:
    """Return the single item of `things` that matches `text`.

    Raises NotFound if none matches, and Conflict, listing the candidates, if several do.
    """
    if not text:
        raise NotFound(kind, text, "must not be empty")
    candidates = [(thing, named(thing)) for thing in things]
    matchers: list[Callable[[Named], bool]] = [
        lambda each: each.id == text,
        lambda each: text in (each.name, each.alias),
        lambda each: tail(each.id) == text,
        lambda each: each.id.startswith(text),
    ]
    for matches in matchers:
        found = [(thing, each) for thing, each in candidates if matches(each)]
        if len(found) == 1:
            return found[0][0]
        if found:
            raise _ambiguous(kind, text, [each for _, each in found])
    raise NotFound(kind, text, f"no {kind} has this id, name or id prefix")


def _ambiguous(kind: str, text: str, found: list[Named]) -> Conflict:
    texts = [f"{each.id}{f' ({each.detail})' if each.detail else ''}" for each in found]
    return Conflict(
        f"{kind} {text!r} has {len(found)} matches: {listed(texts)}",
        kind=kind,
        name=text,
        ids=[each.id for each in found],
    )


def tail(full_id: str) -> str:
    """Return the part of an id after the last dash, such as "S0" or "0001"."""
    return full_id.rpartition("-")[2]


def short_ids(ids: Collection[str]) -> dict[str, str]:
    """Map each id to its suffix after the last dash, or to itself if that suffix is ambiguous."""
    tails = Counter(tail(each) for each in set(ids))
    return {each: tail(each) if tails[tail(each)] == 1 else each for each in ids}
