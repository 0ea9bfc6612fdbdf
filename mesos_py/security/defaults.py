"""The default master, role and user of a client.

The values come from `defaults.json` in the client's identity directory. They grant no permissions.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.base import master_address
from mesos_py.base.address import parse_address
from mesos_py.base.ids import check_role
from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue, Refused, Unavailable
from mesos_py.formats import pop_format
from mesos_py.security import identity_files
from mesos_py.security.known_masters import KnownMasters
from mesos_py.security.logins import lookup

DEFAULTS_FILE: Final = identity_files.DEFAULTS_FILE
FORMAT: Final = identity_files.DEFAULTS_FORMAT
IDENTITY_VARIABLE: Final = "MESOS_PY_IDENTITY"
MASTER_VARIABLE: Final = master_address.MASTER_VARIABLE
LOCAL_MASTER: Final = master_address.DEFAULT_MASTER


class Defaults(NamedTuple):
    """An identity's default master, role and user. An empty string means no default."""

    master: str = ""
    role: str = ""
    user: str = ""

    @classmethod
    def from_directory(cls, directory: Path) -> Defaults:
        """Read `defaults.json` from an identity directory, if it exists.

        `master` includes the changes that were learned from the cluster. Raises InvalidValue.
        """
        path = directory.expanduser() / DEFAULTS_FILE
        if not os.path.lexists(path):
            return cls()
        found = parse_defaults(textfiles.read_text("identity", path), str(path))
        master = found.master and KnownMasters(path.parent, found.master).location()
        return found._replace(master=master)

    @classmethod
    def from_environment(cls, environ: Mapping[str, str] | None = None) -> Defaults:
        """Read the defaults of MESOS_PY_IDENTITY, or else of the login. Raises InvalidValue."""
        environ = os.environ if environ is None else environ
        if directory := environ.get(IDENTITY_VARIABLE):
            return cls.from_directory(Path(directory))
        # Loading the identity reports a failed login. Work that needs no cluster goes on.
        with contextlib.suppress(Refused, Unavailable):
            if (login := lookup.find(environ)) is not None:
                return cls.from_directory(login.directory)
        return cls()

    def as_dict(self) -> dict[str, str]:
        """Return the values that are set."""
        return {key: value for key, value in self._asdict().items() if value}

    def encode(self) -> bytes:
        """Return the content of `defaults.json`."""
        return identity_files.encode_defaults(**self.as_dict())


def parse_defaults(text: str, source: str) -> Defaults:
    """Parse the content of `defaults.json`. Raises InvalidValue naming `source` and the key."""
    content = textfiles.parse_strict_json("identity", text, source=source)
    pop_format(source, content, FORMAT)
    checks = {"master": check_master, "role": check_role, "user": check_user}
    found = {}
    for key, value in fields.json_object(source, content, checks).items():
        field = f"{source}: {key}"
        if given := fields.string(field, value).strip():
            found[key] = checks[key](field, given)
    return Defaults(**found)


def check_master(field: str, text: str) -> str:
    """Validate a master address for clients. The address must not contain credentials.

    Raises InvalidValue.
    """
    is_zookeeper = text.strip().startswith("zk") and "://" in text
    if "@" in text:
        secret = "the ZooKeeper password, which is for masters" if is_zookeeper else "credentials"
        raise InvalidValue(field, "...@" + text.rpartition("@")[2], f"must not contain {secret}")
    # In a ZooKeeper URL, check only the hosts. The full parser is in the election package, which
    # imports this package.
    hosts = text.partition("://")[2].partition("/")[0] if is_zookeeper else text
    for part in hosts.strip().split(","):
        parse_address(part, field)
    return text.strip()


def check_user(field: str, user: str) -> str:
    """Validate and return a Unix user name. Raises InvalidValue."""
    if not user or not user.isprintable() or " " in user:
        raise InvalidValue(field, user, "is not a valid user name")
    return user


def default_master(defaults: Defaults | None = None) -> str:
    """Return MESOS_PY_MASTER, or else the identity's master, or else the local master.

    Without `defaults`, the identity in MESOS_PY_IDENTITY is used. Raises InvalidValue.
    """
    if given := os.environ.get(MASTER_VARIABLE):
        return textfiles.expand_file_uri(MASTER_VARIABLE, given)
    if defaults is None:
        lookup.find(os.environ)  # Report a failed login, instead of trying the local master.
    return (defaults or Defaults.from_environment()).master or LOCAL_MASTER


def default_role() -> str:
    """Return the default role of MESOS_PY_IDENTITY, or else "*". Raises InvalidValue."""
    return Defaults.from_environment().role or "*"


def default_user() -> str:
    """Return the default user of MESOS_PY_IDENTITY, or else the current user."""
    import getpass

    return Defaults.from_environment().user or getpass.getuser()
