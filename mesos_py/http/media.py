"""Content negotiation between JSON and protobuf."""

from __future__ import annotations

import enum
import re
from collections.abc import Mapping
from typing import Final, TypeVar

from google.protobuf.message import Message

from mesos_py.http import binary, jsonpb
from mesos_py.http.error_responses import HttpRefusal

M = TypeVar("M", bound=Message)


class Media(enum.Enum):
    """A supported encoding of request and response bodies."""

    JSON = "application/json"
    PROTOBUF = "application/x-protobuf"

    def dumps(self, message: Message, *, ours: bool = False) -> bytes:
        """Serialize `message`. JSON includes mesos-py extension fields only with `ours`."""
        if self is Media.JSON:
            return jsonpb.dumps(message, ours=ours)
        return binary.dumps(message)

    def loads(self, kind: type[M], data: bytes, where: str = "body") -> M:
        """Parse a body into a message. Raises InvalidValue naming the field and its value."""
        if self is Media.JSON:
            return jsonpb.loads(kind, data, where)
        return binary.loads(kind, data, where)


RECORDIO: Final = "application/recordio"
# A quality value of zero means "not acceptable".
_ZERO_QUALITY: Final = re.compile(r"q\s*=\s*0(\.0*)?")
_BY_VALUE: Final = {media.value: media for media in Media}
_SUPPORTED: Final = tuple(_BY_VALUE)


def content_media(headers: Mapping[str, str], name: str = "Content-Type") -> Media:
    """Return the media type of a request body.

    Raises HttpRefusal: 400 if the header is missing, or 415 unless it exactly matches a type.
    """
    given = headers.get(name)
    if given is None:
        raise HttpRefusal(400, f"{name}: is missing; expected one of {', '.join(_SUPPORTED)}")
    media = _BY_VALUE.get(given)
    if media is not None:
        return media
    raise HttpRefusal(415, f"{name}: {given[:100]!r}: must be one of {', '.join(_SUPPORTED)}")


def accepts(accept: str | None, media: str) -> bool:
    """Return whether an Accept header allows a media type.

    A missing header allows everything and an empty one nothing. The first matching range decides,
    and quality values other than 0 are ignored.
    """
    if accept is None:
        return True
    family = media.partition("/")[0]
    for part in accept.split(","):
        given, *parameters = (word.strip().lower() for word in part.split(";"))
        if given in (media, "*/*", f"{family}/*"):
            return not any(_ZERO_QUALITY.fullmatch(each) for each in parameters)
    return False


def accepted_media(headers: Mapping[str, str], name: str = "Accept") -> Media:
    """Choose the response media type, preferring JSON regardless of quality values.

    Raises HttpRefusal with status 406 if neither type is acceptable.
    """
    given = headers.get(name)
    for media in Media:
        if accepts(given, media.value):
            return media
    raise HttpRefusal(
        406, f"{name}: {(given or '')[:100]!r}: allows none of {', '.join(_SUPPORTED)}"
    )


__all__ = ["RECORDIO", "Media", "accepted_media", "accepts", "content_media"]
