"""Choose the login of a client that was given no credentials."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from mesos_py.base.address import Address, parse_address
from mesos_py.base.master_address import MASTER_VARIABLE
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue, MesosPyError, Refused, Unavailable
from mesos_py.security.identity_files import DEFAULTS_FILE, ISSUER_FILE, LOGIN_FILE
from mesos_py.security.known_masters import KnownMasters

if TYPE_CHECKING:
    from mesos_py.security.logins.store import StoredLogin

SOCKET: Final = Path("/run/mesos-py/login.sock")
SOCKET_VARIABLE: Final = "MESOS_PY_LOGIN_SOCKET"
# The intermediate CA of a master from `setup`, with which root logs in on that host.
ISSUER: Final = Path("/etc/mesos-py/master", ISSUER_FILE)
# Root's login is not in a home directory, which `sudo` may leave as the caller's, and not on a disk
# that may be full.
_ROOT_DIRECTORY: Final = Path("/run/mesos-py-root")
STATE_VARIABLE: Final = "XDG_STATE_HOME"
# The variables that select other credentials than the login, apart from LIBPROCESS_SSL_*.
CREDENTIAL_VARIABLES: Final = frozenset(
    f"MESOS_PY_{name}"
    for name in ("IDENTITY", "CA_FILE", "CERT_FILE", "KEY_FILE", "TOKEN", "CREDENTIAL_FILE")
)
_TASK_VARIABLES: Final = ("MESOS_AGENT_ID", "MESOS_FRAMEWORK_ID")
# The --master of the running command, if it was given one.
_named: Final[list[str]] = []


def socket_of(environ: Mapping[str, str]) -> Path:
    """Return the path of the socket on which this host's agent serves logins."""
    return Path(environ.get(SOCKET_VARIABLE) or SOCKET)


def is_in_task(environ: Mapping[str, str]) -> bool:
    """Return whether an environment is that of a task."""
    return all(map(environ.get, _TASK_VARIABLES))


def directory_of(environ: Mapping[str, str], *, over_ssh: bool) -> Path:
    """Return the directory of the user's login over SSH, or of the login on this host."""
    if is_in_task(environ) and not over_ssh:
        return _task_directory(environ)
    # Unlike Path.home, this does not raise for a user ID without an account.
    home = os.path.expanduser("~/.local/state")  # noqa: PTH111
    # The login hosts of two clusters may share the home directory.
    name = "login" if over_ssh else f"login-{socket.gethostname()}"
    return Path(environ.get(STATE_VARIABLE) or home, "mesos-py", name)


def _task_directory(environ: Mapping[str, str]) -> Path:
    """Return the directory of a task's login, which ends with the task's temporary files.

    In the home directory, other work of the same Unix user would pick the login up. A task can
    choose a shared TMPDIR, so the name differs for each agent and owner.
    """
    import hashlib

    ids = "/".join(environ[each] for each in _TASK_VARIABLES)
    name = f"mesos-py-login-{hashlib.sha256(os.fsencode(ids)).hexdigest()[:16]}"
    directory = Path(environ.get("TMPDIR") or "/tmp", name)
    try:
        directory.mkdir(0o700, parents=True, exist_ok=True)
        why = "" if directory.lstat().st_uid == os.getuid() else "it belongs to another user"
    except OSError as error:
        why = str(error.strerror)
    if why:
        raise Unavailable(f"cannot store the login in {directory}: {why}; set TMPDIR elsewhere")
    return directory


def is_root_on_master() -> bool:
    """Return whether this process is the administrator of a cluster from `setup`."""
    # The file comes first, because Windows has no user IDs.
    return os.path.lexists(ISSUER) and os.geteuid() == 0


@functools.cache
def stored(directory: Path, path: Path) -> StoredLogin:
    """Return the login in a directory. It renews over SSH, or with the socket or issuer `path`."""
    from mesos_py.security.logins.store import StoredLogin

    return StoredLogin(directory, path)


@contextlib.contextmanager
def talking_to(master: str) -> Iterator[None]:
    """Make `master` the default of `find` in all threads, while a command runs."""
    _named.append(master)
    try:
        yield
    finally:
        _named.pop()


def find(environ: Mapping[str, str], master: str | None = None) -> StoredLogin | None:
    """Return the user's current login, or None if no login applies.

    A login applies only to its own masters, so that its user can still reach other clusters, such
    as `mesos-py local`. Raises MesosPyError if the login applies and cannot be renewed.
    """
    if any(map(environ.get, (*CREDENTIAL_VARIABLES, "LIBPROCESS_SSL_ENABLED"))):
        return None
    path, over_ssh = socket_of(environ), directory_of(environ, over_ssh=True)
    if path == SOCKET and is_root_on_master():
        return _current(_ROOT_DIRECTORY, ISSUER, environ, master)
    has_agent = os.path.lexists(path) and os.geteuid() != 0
    has_ssh_login = os.path.lexists(over_ssh / LOGIN_FILE)
    # A task prefers its agent, because it may see an SSH login in a shared home directory that it
    # cannot renew.
    if has_agent and (is_in_task(environ) or not has_ssh_login):
        try:
            login = _current(directory_of(environ, over_ssh=False), path, environ, master)
        except Refused, Unavailable:
            if not has_ssh_login:
                raise
        else:
            if login is not None:
                return login
    return _current(over_ssh, path, environ, master) if has_ssh_login else None


def _current(
    directory: Path, path: Path, environ: Mapping[str, str], master: str | None
) -> StoredLogin | None:
    login = stored(directory, path)
    if master := master or "".join(_named[-1:]) or environ.get(MASTER_VARIABLE):
        if not os.path.lexists(directory / LOGIN_FILE):
            # Only a first login tells which masters this host belongs to.
            with contextlib.suppress(MesosPyError):
                login.keep_current()
        if not _is_for(directory, textfiles.expand_file_uri("master", master)):
            return None
    login.keep_current()
    return login


def _is_for(directory: Path, master: str) -> bool:
    try:
        configured = json.loads((directory / DEFAULTS_FILE).read_bytes())["master"]
        known = KnownMasters(directory, configured)
        own = {Address(each.host.lower(), each.port) for each in known.addresses()}
        if (learned := known.learned) is not None:
            own.update(Address(each, learned.port) for each in learned.aliases)
        if master.startswith("https://"):
            return master.startswith(tuple(f"https://{each.host}:" for each in own))
        return any(parse_address(each.lower()) in own for each in master.split(","))
    except OSError, ValueError, KeyError, InvalidValue:
        return False
