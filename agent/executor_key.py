"""The key from which executor tokens are derived. Tokens are never stored."""

from __future__ import annotations

import hmac
import secrets
from pathlib import Path
from typing import Final

from agent.ids import RandomIds
from mesos_py.base.atomic_files import write_atomically
from mesos_py.errors import InvalidValue
from mesos_py.security.reloading import is_world_readable

KEY_FILE: Final = "executor.key"
_FLAG: Final = "jwt-secret-key"
_MAX_KEY_BYTES: Final = 64 * 1024
# The length of the last group of a UUID.
_TAG_CHARS: Final = 12


class ExecutorSigner(RandomIds):
    """Derives executor tokens, and generates container IDs that show which key was in use.

    An executor whose container ID does not match the key was never given a valid token. Marking
    the ID keeps that fact across restarts and key changes without storing anything.
    """

    def __init__(self, key: bytes) -> None:
        self._key = key

    def token(self, framework_id: str, executor_id: str, container_id: str) -> str:
        """Return the token of one run of an executor."""
        return f"{container_id}.{self._sign('token', framework_id, executor_id, container_id)}"

    def container_id(self) -> str:
        return self._marked(super().container_id())

    def generated(self, container_id: str) -> bool:
        """Return whether a container ID was generated with this key."""
        return container_id == self._marked(container_id)

    def _marked(self, container_id: str) -> str:
        head = container_id[:-_TAG_CHARS]
        return head + self._sign("container", head)[:_TAG_CHARS]

    def _sign(self, *parts: str) -> str:
        # IDs cannot contain slashes.
        return hmac.digest(self._key, "/".join(parts).encode(), "sha256").hex()


def load_key(given: Path | None, work_dir: Path) -> bytes:
    """Read the key file, or the work directory's, creating it if needed. Raises InvalidValue."""
    path = given or work_dir / KEY_FILE
    try:
        if given is None and not path.exists():
            _generate(path)
        with path.open("rb") as file:
            key = file.read(_MAX_KEY_BYTES).strip()
    except OSError as error:
        raise InvalidValue(_FLAG, str(path), f"cannot be read: {error.strerror}") from None
    if not key:
        raise InvalidValue(_FLAG, str(path), "is empty")
    if is_world_readable(path):
        raise InvalidValue(_FLAG, str(path), "is readable by all users; run chmod o-r on it")
    return key


def _generate(path: Path) -> None:
    key = f"{secrets.token_hex(32)}\n"
    write_atomically(path, key, mode=0o600, durable=True, parents=False)
