"""Ask a login host for a certificate, through its Unix socket or over SSH.

The request is a PEM public key, and the answer is one line of JSON.
"""

from __future__ import annotations

import json
import socket
import subprocess
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.config import fields
from mesos_py.errors import InvalidValue, Refused, Unavailable, shortened

MAX_KEY_BYTES: Final = 4096
_MAX_ANSWER_BYTES: Final = 1024 * 1024
_TIMEOUT_S: Final = 45.0
# The start of the answer. A user's shell may print other text before it.
_MARK: Final = b"mesos-py-login-1 "
_REMOTE_COMMAND: Final = "mesos-py login --stdio"
# These options undo the settings of an interactive session in the user's SSH configuration.
_SSH: Final = ("ssh", "-T", "-x", "-a", "-oRemoteCommand=none", "-oClearAllForwardings=yes")
_UNATTENDED: Final = ("-oBatchMode=yes", "-oConnectTimeout=5")


class Answer(NamedTuple):
    """A certificate chain, and the settings with which a client uses it."""

    chain: str
    ca: str
    master: str
    role: str
    user: str
    lifetime_s: int


def encode_answer(content: object) -> bytes:
    """Encode the fields of an `Answer`, or else {"refused": WHY} or {"unavailable": WHY}."""
    return _MARK + json.dumps(content).encode() + b"\n"


def parse_answer(output: bytes, source: str) -> Answer:
    """Find the answer in a login host's output. Raises Refused or Unavailable."""
    try:
        content = dict(json.loads(output.rpartition(_MARK)[2].partition(b"\n")[0]))
        for key, error in (("refused", Refused), ("unavailable", Unavailable)):
            if key in content:
                raise error(f"cannot log in on {source}: {shortened(str(content[key]))}")
        texts = {name: fields.text(name, content[name]) for name in Answer._fields[:-1]}
        return Answer(**texts, lifetime_s=int(content["lifetime_s"]))
    except ValueError, TypeError, KeyError, InvalidValue:
        raise Unavailable(f"cannot log in on {source}: its answer is incomplete") from None


def ask_socket(path: Path, key: bytes) -> bytes:
    """Send a public key to this host's agent, and return the encoded answer."""
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_TIMEOUT_S)
            connection.connect(str(path))
            connection.sendall(key)
            connection.shutdown(socket.SHUT_WR)
            with connection.makefile("rb") as stream:
                return stream.readline(_MAX_ANSWER_BYTES)
    except FileNotFoundError:
        why = (
            "it is not a login host; name one, as in `mesos-py login USER@HOST`, or ask the "
            "operator to turn on logins with `mesos-py security admit`"
        )
    except OSError as error:
        why = f"its agent does not answer at {path} ({error.strerror or error})"
    return encode_answer({"unavailable": why})


def ask_over_ssh(destination: str, key: bytes, *, may_prompt: bool) -> bytes:
    """Send a public key to the agent of another host. Raises Unavailable."""
    command = [*_SSH, *(() if may_prompt else _UNATTENDED), "--", destination, _REMOTE_COMMAND]
    try:
        done = subprocess.run(
            command,
            input=key,
            stdout=subprocess.PIPE,
            stderr=None if may_prompt else subprocess.PIPE,
            timeout=None if may_prompt else _TIMEOUT_S,
            # Without a terminal, a jump host cannot prompt either.
            start_new_session=not may_prompt,
            check=False,
        )
    except OSError as error:
        why = f"ssh cannot be started: {error.strerror}"
    except subprocess.TimeoutExpired:
        why = f"ssh did not finish within {_TIMEOUT_S:g} s"
    else:
        if _MARK in done.stdout:
            return done.stdout
        last = (done.stderr or b"").decode(errors="replace").strip().rpartition("\n")[2]
        why = last or f"ssh exited with status {done.returncode}"
        if done.returncode == 127:
            why = "mesos-py is not on the PATH of that host's non-interactive shell"
    raise Unavailable(f"cannot log in on {destination}: {shortened(why)}")
