"""`ca/state.json`, which has the version of the directory. Version 1 lacks the file."""

from __future__ import annotations

import json
from enum import StrEnum, auto
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.base.atomic_files import write_durably
from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.security.defaults import check_master

FILE: Final = "state.json"
FORMAT: Final = 2


class Stage(StrEnum):
    """A stage of the replacement of the certificate authority."""

    TRUST = auto()
    REISSUE = auto()
    FINISH = auto()


class State(NamedTuple):
    """What the certificates and the policy do not record."""

    # The location of the masters, for new identities.
    master: str = ""
    # The principals of which anything was revoked. A revoked token leaves no other trace.
    revoked: tuple[str, ...] = ()
    # The last stage of a rotation that was started, and whether it ran to its end.
    stage: Stage | None = None
    complete: bool = True

    @property
    def is_rotating(self) -> bool:
        return self.stage is not None and not (self.stage is Stage.FINISH and self.complete)


def read_state(path: Path) -> State:
    """Read the file, if it exists. Raises InvalidValue."""
    if not path.exists():
        return State()
    source = str(path)
    text = textfiles.read_text("directory", path)
    content = textfiles.parse_strict_json("directory", text, source=source)
    pop_format(source, content, FORMAT)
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
    return State(master, revoked, stage and Stage(stage), complete)


def write_state(path: Path, state: State) -> None:
    """Replace the file atomically."""
    content = {FORMAT_KEY: FORMAT, **state._asdict()}
    write_durably(path, (json.dumps(content, indent=2) + "\n").encode())
