"""The messages with which a scheduler asks an agent where an image's tag points.

Only an agent can answer, because each agent has its own registry settings and credentials. Requests
and answers travel as executor messages, which can be lost.
"""

from __future__ import annotations

import contextlib
import json
import re
from base64 import b64decode, b64encode
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from mesos_py.errors import InvalidValue
from mesos_py.model.images import image_name
from mesos_py.model.templates import parse_json
from mesos_py.v1.types_pb2 import ContainerInfo

# The executor ID under which the agent itself receives and sends these messages.
EXECUTOR_ID: Final = "mesos-py.images"
# The entry of `AgentInfo.task_features` that shows that an agent answers.
FEATURE: Final = "image_lookup"
# How long a lookup may take. A submission waits this long at most, and its client waits for 10 s.
TIMEOUT_S: Final = 5.0
_MAX_TOKEN: Final = 100
_DIGEST: Final = re.compile(r"sha(256|384|512):[0-9a-f]{64,128}")


class Lookup(NamedTuple):
    """A request for the digest that a pull of `container`'s image would get for the Unix `user`."""

    token: str
    user: str
    container: ContainerInfo


class Answer(NamedTuple):
    """An agent's reply to the `Lookup` with `token`. It has either a digest or a problem."""

    token: str
    digest: str = ""
    problem: str = ""


def encode_lookup(lookup: Lookup) -> bytes:
    """Encode a request, with only those settings of the container that affect a pull."""
    given = lookup.container
    container = ContainerInfo(type=given.type)
    if given.type == ContainerInfo.DOCKER:
        container.docker.image = given.docker.image
        container.docker.force_pull_image = given.docker.force_pull_image
    else:
        container.mesos.CopyFrom(given.mesos)
    text = b64encode(container.SerializeToString()).decode()
    return json.dumps([lookup.token, lookup.user, text]).encode()


def decode_lookup(data: bytes) -> Lookup:
    """Decode a scheduler's request. Raises InvalidValue."""
    match parse_json(data):
        case [str(token), str(user), str(text)] if len(token) <= _MAX_TOKEN and user.isprintable():
            with contextlib.suppress(ValueError, DecodeError):
                container = ContainerInfo.FromString(b64decode(text))
                if user and image_name(container):
                    return Lookup(token, user, container)
    raise InvalidValue("data", f"{len(data)} bytes", "is not an image lookup")


def encode_answer(answer: Answer) -> bytes:
    """Encode an agent's reply."""
    return json.dumps(answer).encode()


def decode_answer(data: bytes) -> Answer:
    """Decode an agent's reply. Raises InvalidValue."""
    match parse_json(data):
        case [str(token), str(digest), str(problem)] if not digest or _DIGEST.fullmatch(digest):
            return Answer(token, digest, problem)
    raise InvalidValue("data", f"{len(data)} bytes", "is not the answer to an image lookup")
