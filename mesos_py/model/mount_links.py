"""The `mounts` that put a path of the agent into the sandbox, such as `/data/imagenet:data`.

A task without an image gets a symbolic link for each.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import PurePosixPath


def links_in(mounts: Iterable[str]) -> list[tuple[str, str]]:
    """Return the source and the target of each mount from an absolute path into the sandbox."""
    found = []
    for text in mounts:
        source, _, rest = text.partition(":")
        target = PurePosixPath(rest.partition(":")[0])
        is_inside = target.parts and not target.is_absolute() and ".." not in target.parts
        if source.startswith("/") and is_inside:
            found.append((source, str(target)))
    return found


def targets_in(mounts: Iterable[str]) -> list[str]:
    """Return the paths in the sandbox that such mounts take."""
    return [target for _, target in links_in(mounts)]
