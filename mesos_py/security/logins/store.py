"""A user's login on disk: an identity directory that renews its own certificate."""

from __future__ import annotations

import contextlib
import json
import os
import sys
import time
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.base.human_units import format_duration
from mesos_py.errors import InvalidValue, Refused, Unavailable
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.security.identity_files import (
    CA_FILE,
    CERT_FILE,
    DEFAULTS_FILE,
    ISSUER_FILE,
    KEY_FILE,
    LOGIN_FILE,
    encode_defaults,
)

FORMAT: Final = 1
_RETRY_S: Final = 600.0
# After a failure, a program that reconnects in a loop must not start ssh each time.
_PAUSE_S: Final = 30.0


class State(NamedTuple):
    """Where a certificate came from, and when. Times are by this machine's clock."""

    # The SSH destination, or "" for this host's own agent.
    ssh: str = ""
    # The address that the user chose instead of the masters' own names.
    master: str = ""
    renew_s: float = 0.0
    expires_s: float = 0.0
    # The modification time of the agent's socket, which changes with the policy.
    stamp: int = 0


class StoredLogin:
    """The login in one directory. The methods raise MesosPyError."""

    def __init__(self, directory: Path, socket: Path) -> None:
        self.directory = directory
        self._socket = socket
        self._failure: Refused | Unavailable | None = None
        self._paused_until_s = 0.0

    def state(self) -> State:
        """Read the state. A missing or damaged file counts as an expired login."""
        path = self.directory / LOGIN_FILE
        with contextlib.suppress(OSError, ValueError, TypeError):
            content = json.loads(path.read_bytes())
            pop_format(path, content, FORMAT)
            if list(map(type, found := State(**content))) == list(map(type, State())):
                return found
        return State()

    def keep_current(self, *, must_succeed: bool = True) -> None:
        """Renew the certificate if that is due.

        A failure is only a warning until the expiry, and without `must_succeed` also afterwards.
        """
        state, now_s = self.state(), time.time()
        stamp = self._stamp(state)
        if now_s < state.renew_s and stamp == state.stamp:
            return
        is_fatal = must_succeed and now_s >= state.expires_s
        if self._failure is None or now_s >= self._paused_until_s:
            try:
                self.log_in(state)
            except (Refused, Unavailable) as error:
                hint = "; run `mesos-py login`, or name another login host" if state.ssh else ""
                self._failure = type(error)(error.message.removesuffix(".") + hint)
                left_s = state.expires_s - now_s
                self._paused_until_s = time.time() + (left_s if 0 < left_s < _PAUSE_S else _PAUSE_S)
                if not is_fatal:
                    self._postpone(state._replace(stamp=stamp), left_s, self._failure.message)
        if is_fatal and self._failure is not None:
            raise self._failure.with_traceback(None)

    def _postpone(self, state: State, left_s: float, why: str) -> None:
        when = f"expires in {format_duration(left_s)}" if left_s > 0 else "has expired"
        sys.stderr.write(f"mesos-py: warning: your login {when}: {why}\n")
        if left_s > 0:
            with contextlib.suppress(OSError):
                self._save(state._replace(renew_s=min(time.time() + _RETRY_S, state.expires_s)))

    def log_in(self, state: State, *, may_prompt: bool = False) -> None:
        """Get a new certificate from the host that `state` names, and store it."""
        self._failure = None
        try:
            self._log_in(state, may_prompt=may_prompt)
        except OSError as error:
            raise Unavailable(
                f"cannot store the login in {self.directory}: {error.strerror}; "
                "XDG_STATE_HOME selects another place"
            ) from None

    def _log_in(self, state: State, *, may_prompt: bool) -> None:
        from mesos_py.base.atomic_files import write_durably

        # Most commands find a current certificate, and do not need this module.
        from mesos_py.security.logins import client

        key, stamp = _public_key(self.directory / KEY_FILE), self._stamp(state)
        if state.ssh:
            output = client.ask_over_ssh(state.ssh, key, may_prompt=may_prompt)
            answer = client.parse_answer(output, state.ssh)
        elif self._socket.name == ISSUER_FILE:
            from mesos_py.security.logins import root

            answer = root.sign(self._socket, key)
        else:
            answer = client.parse_answer(client.ask_socket(self._socket, key), "this host")
        now_s = time.time()
        master = state.master or answer.master
        defaults = encode_defaults(master=master, role=answer.role, user=answer.user)
        write_durably(self.directory / CA_FILE, answer.ca.encode())
        write_durably(self.directory / CERT_FILE, answer.chain.encode())
        write_durably(self.directory / DEFAULTS_FILE, defaults)
        times = now_s + answer.lifetime_s / 2, now_s + answer.lifetime_s
        self._save(State(state.ssh, state.master, *times, stamp))

    def _stamp(self, state: State) -> int:
        if not state.ssh:
            with contextlib.suppress(OSError):
                return self._socket.stat().st_mtime_ns
        return state.stamp

    def _save(self, state: State) -> None:
        from mesos_py.base.atomic_files import write_durably

        content = json.dumps({FORMAT_KEY: FORMAT, **state._asdict()}, indent=2)
        write_durably(self.directory / LOGIN_FILE, f"{content}\n".encode())


def _public_key(path: Path) -> bytes:
    """Return the public half of the key in `path`, after creating the key if necessary.

    Renewals keep the key, so that concurrent commands cannot leave a mismatched pair of files.
    """
    import tempfile

    from mesos_py.security.tls import certificates

    path.parent.mkdir(0o700, parents=True, exist_ok=True)
    if not path.exists():
        with tempfile.NamedTemporaryFile(dir=path.parent, buffering=0) as new:
            new.write(certificates.pem_of_key(certificates.new_key()))
            os.fsync(new.fileno())
            # Unlike a rename, a link never replaces the key of a command that was quicker.
            with contextlib.suppress(FileExistsError):
                os.link(new.name, path)
    try:
        key = certificates.parse_key(str(path), path.read_bytes())
    except InvalidValue:
        raise InvalidValue("key", str(path), "is damaged; run `mesos-py logout`") from None
    return certificates.pem_of_public_key(key.public_key())
