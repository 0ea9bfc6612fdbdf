"""Read and write `ca/state.json`, which records the security directory's format version."""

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
from mesos_py.security.directory import migrate
from mesos_py.security.directory.names import checked_host

FILE: Final = "state.json"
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
    version = pop_format(source, content, migrate.FORMAT)
    content = migrate.converted(dict(fields.json_object(source, content)), version)
    content = fields.json_object(source, content, State._fields, State._fields)
    if master := fields.string(f"{source}: master", content["master"]):
        check_master(f"{source}: master", master)
    field = f"{source}: revoked"
    revoked = tuple(fields.string(field, name) for name in fields.array(field, content["revoked"]))
    stage, complete = content["stage"], content["complete"]
    if stage not in (None, *Stage):
        raise InvalidValue(f"{source}: stage", stage, f"must be null or one of {', '.join(Stage)}")
    if not isinstance(complete, bool):
        raise InvalidValue(f"{source}: complete", complete, "must be true or false")
    master_ids = parse_master_ids(f"{source}: master_ids", content["master_ids"])
    return State(
        master,
        revoked,
        stage and Stage(stage),
        complete,
        master_ids,
        parse_hosts(f"{source}: aliases", content["aliases"]),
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
    migrate.back_up(path)
    content = {FORMAT_KEY: migrate.FORMAT, **state._asdict(), "master_ids": dict(state.master_ids)}
    write_durably(path, (json.dumps(content, indent=2) + "\n").encode())
