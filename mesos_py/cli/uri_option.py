"""The `--uri` option, which names a file that the agent downloads into the task's sandbox."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.v1.types_pb2 import CommandInfo


def uri_of(text: str) -> CommandInfo.URI:
    """Parse a --uri value, which is a URI followed by fetcher options."""
    from mesos_py.builders.tasks import uri

    value, *words = text.split() or [""]
    output_file = None
    flags: set[str] = set()
    for word in words:
        if word.startswith("as=") and len(word) > len("as="):
            output_file = word.removeprefix("as=")
        elif word in ("executable", "cache", "keep"):
            flags.add(word)
        else:
            why = f"{word!r} is not one of: executable, cache, keep, as=NAME"
            raise InvalidValue("--uri", text, why)
    if not value:
        raise InvalidValue("--uri", text, "must not be empty")
    return uri(
        value,
        executable="executable" in flags,
        cache="cache" in flags,
        extract="keep" not in flags,
        output_file=output_file,
    )
