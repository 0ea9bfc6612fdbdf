"""Read and write `ca/state.json`, which records the security directory's format version.

Version 1 directories lack the file. Version 3 adds `master_ids`, and is written only for a
directory from `setup cluster`. Version 4 marks such a directory whose policy began with
`public_queue`, which older releases cannot parse. Version 5 adds `aliases`, and is written only
once the masters have had an alias or the policy has had `logins`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from enum import StrEnum, auto
from pathlib import Path
from types import MappingProxyType
from typing import Final, NamedTuple

from mesos_py.base.atomic_files import write_durably
from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.security.defaults import check_master
from mesos_py.security.directory.names import checked_host

FILE: Final = "state.json"
FORMAT: Final = 5
_DEFAULT_FORMAT: Final = 4
MAX_SERVER_ID: Final = 255


class Stage(StrEnum):
    """A stage of the replacement of the certificate authority."""

    TRUST = auto()
    REISSUE = auto()
    FINISH = auto()


class State(NamedTuple):
    """The state of a security directory, apart from its certificates and its policy."""

    # The default master address for new identities.
    master: str = ""
    # The principals that have had a credential revoked. They are recorded here because revoking a
    # token deletes its entry from the policy.
    revoked: tuple[str, ...] = ()
    # The most recently started stage of a CA rotation, and whether that stage finished.
    stage: Stage | None = None
    complete: bool = True
    # The ZooKeeper server ID of each master's host. Empty in a directory from `security init`.
    master_ids: Mapping[str, int] = MappingProxyType({})
    # The format to write if there are `master_ids`. An existing directory keeps its format.
    version: int = _DEFAULT_FORMAT
    # Further names in the certificate of every master.
    aliases: tuple[str, ...] = ()

    @property
    def is_rotating(self) -> bool:
        return self.stage is not None and not (self.stage is Stage.FINISH and self.complete)


def read_state(path: Path) -> State:
    """Read `state.json`, or return the default state if it is missing. Raises InvalidValue."""
    if not path.exists():
        return State()
    source = str(path)
    text = textfiles.read_text("directory", path)
    content = textfiles.parse_strict_json("directory", text, source=source)
    version = pop_format(source, content, FORMAT)
    added = (key for key, since in (("master_ids", 3), ("aliases", 5)) if version >= since)
    keys = ("master", "revoked", "stage", "complete", *added)
    content = fields.json_object(source, content, keys, keys)
    if master := fields.string(f"{source}: master", content["master"]):
        check_master(f"{source}: master", master)
    field = f"{source}: revoked"
    revoked = tuple(fields.string(field, name) for name in fields.array(field, content["revoked"]))
    stage, complete = content["stage"], content["complete"]
    if stage not in (None, *Stage):
        raise InvalidValue(f"{source}: stage", stage, f"must be null or one of {', '.join(Stage)}")
    if not isinstance(complete, bool):
        raise InvalidValue(f"{source}: complete", complete, "must be true or false")
    master_ids = parse_master_ids(f"{source}: master_ids", content.get("master_ids", {}))
    return State(
        master,
        revoked,
        stage and Stage(stage),
        complete,
        master_ids,
        version if master_ids else _DEFAULT_FORMAT,
        parse_hosts(f"{source}: aliases", content.get("aliases", [])),
    )


def parse_hosts(field: str, value: object) -> tuple[str, ...]:
    """Validate a JSON array of hosts. Raises InvalidValue."""
    return tuple(checked_host(field, fields.text(field, e)) for e in fields.array(field, value))


def parse_master_ids(field: str, value: object) -> dict[str, int]:
    """Validate ZooKeeper server IDs by host. Raises InvalidValue."""
    return {
        checked_host(field, host): fields.integer(f"{field}.{host}", number, 1, MAX_SERVER_ID)
        for host, number in fields.json_object(field, value).items()
    }


def write_state(path: Path, state: State) -> None:
    """Replace `state.json` atomically."""
    content = {FORMAT_KEY: state.version, **state._asdict()}
    del content["version"]
    if state.aliases:
        content[FORMAT_KEY] = FORMAT
    elif state.version < 5:
        del content["aliases"]
    if not state.master_ids:
        del content["master_ids"]
        content[FORMAT_KEY] = 2
    write_durably(path, (json.dumps(content, indent=2) + "\n").encode())
