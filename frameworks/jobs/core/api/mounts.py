"""Warn about mounts that will not keep their data as their author may expect."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import Final

from frameworks.jobs.core.placement import homes
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.spec.volume import named_volumes
from frameworks.jobs.core.state.records import Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.protocol import FieldWarning
from mesos_py.base.local_hosts import agent_name
from mesos_py.builders import containers

_CACHE_HINT: Final = "if the data is disposable, add :cache to the mount"


def warnings(s: State, version: Version) -> list[str]:
    """Return the warnings about a version's `mounts`."""
    found = (*_in_sandbox(version), *_named(s, version))
    return [FieldWarning(f"mounts: {text}", "mounts") for text in found]


def _in_sandbox(version: Version) -> Iterator[str]:
    paths = [each.path for each in version.spec.task.volumes]
    for text in version.document.get("mounts", ()):
        mount = containers.volume(text)
        source = PurePosixPath(mount.host_path or "/")
        if not (
            source.is_absolute() or mount.mode == mount.RO or any(map(source.is_relative_to, paths))
        ):
            named = f"volume:{source.name or 'data'}:{mount.container_path}"
            yield (
                f"{mount.host_path!r} is a directory in the sandbox, so the next task will not "
                f"have its data; to keep the data, use {named!r} or an absolute host path"
            )


def _named(s: State, version: Version) -> Iterator[str]:
    spec, update = version.spec, version.document.get("update", {})
    if not (names := named_volumes(version.document)):
        return
    what = f"named volume {', '.join(map(repr, names))}"
    if spec.type == BATCH:
        known = [
            f"job {e.job!r} has its copy on {agent_name(e.host)}"
            for e in homes.holding(s, version, names)
        ]
        advice = "; ".join([*known[:1], "choose the agent with require", _CACHE_HINT])
        if "hostname" not in spec.task.rules.require:
            yield f"each agent has its own {what}, and a batch task may run on any; {advice}"
    elif spec.task.named_volumes:
        if spec.instances > 1:
            yield f"instances share {what} only if they run on the same agent; {_CACHE_HINT}"
        if update.get("surge") or update.get("unavailable") == 0:
            yield f"{what} overrules update.surge, so each old task stops first; {_CACHE_HINT}"
        if spec.update.canary:
            yield f"a canary uses {what} while the old task still does; {_CACHE_HINT}"
