"""Messages that keep the names of tenants as typed parts, so that the names can be hidden.

The allocator writes a message without knowing who will read it:

    Message("kept for ", framework_name("train", "f-7"), " in ", role_name("lab"))

The value is the string `kept for framework 'train' (f-7) in role 'lab'`. For a reader who may view
neither name, the master renders `kept for framework (hidden) in role (hidden)`.

Combine messages with `Message`, `joined` or `+`, which keep the parts. Two things limit the harm
if the parts get lost. An f-string hides every name, because its result cannot be masked later. And
every name is written in quotes, by which the master finds it in a plain string.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Final, NamedTuple, Self

HIDDEN: Final = "(hidden)"


class Kind(Enum):
    """What a `Name` refers to."""

    FRAMEWORK = auto()
    ROLE = auto()
    RESERVATION = auto()
    # Text from elsewhere, which may contain names of any kind. See `untyped`.
    UNTYPED = auto()


class Name(NamedTuple):
    """A part of a message that not every reader may see.

    Attributes:
        key: The framework ID, role or reservation name that decides who may see `text`.
    """

    kind: Kind
    key: str
    text: str


class Message(str):
    """A string that remembers which of its parts are names. All other parts are public.

    This is a `str` because reasons and findings are strings in the public interfaces.
    """

    parts: tuple[str | Name, ...]

    def __new__(cls, *pieces: str | Name) -> Self:
        parts: list[str | Name] = []
        for piece in pieces:
            parts += piece.parts if isinstance(piece, Message) else (piece,)
        message = super().__new__(cls, "".join(p.text if isinstance(p, Name) else p for p in parts))
        message.parts = tuple(parts)
        return message

    def __add__(self, other: str) -> Message:
        return Message(self, other)

    def __radd__(self, other: str) -> Message:
        return Message(other, self)

    def __format__(self, spec: str) -> str:
        return format(self.without_names(), spec)

    def without_names(self) -> str:
        """Return a plain string that anybody may read."""
        return self.render(lambda _: HIDDEN)

    def render(self, show: Callable[[Name], str]) -> str:
        """Return a plain string in which each name is replaced by the result of `show`."""
        return "".join(show(part) if isinstance(part, Name) else part for part in self.parts)


def joined(separator: str, texts: Iterable[str]) -> Message:
    """Join the texts that are not empty, and keep their names."""
    pieces = [piece for text in texts if text for piece in (separator, text)]
    return Message(*pieces[1:])


def untyped(text: str, known_to: str = "") -> Message:
    """Mark a plain string as text that may contain names. A `Message` is returned unchanged.

    Use this for text that the master did not compose, such as a plug-in allocator's.

    Args:
        known_to: The ID of a framework that wrote the text or has received it in full.
    """
    return text if isinstance(text, Message) else Message(Name(Kind.UNTYPED, known_to, text))


def framework_name(name: str, framework_id: str) -> Message:
    return Message("framework ", Name(Kind.FRAMEWORK, framework_id, f"{name!r} ({framework_id})"))


def role_name(role: str) -> Message:
    return Message("role ", Name(Kind.ROLE, role, repr(role)))


def consumer_name(path: str) -> Message:
    """Name a plan's consumer. The consumer `a/.`, for the work of `a` itself, counts as `a`."""
    return Message(Name(Kind.ROLE, path.removesuffix("/."), repr(path)))


def reservation_name(name: str) -> Message:
    return Message("advance reservation ", Name(Kind.RESERVATION, name, repr(name)))
