"""The files in a farm's state directory, which it shares with HAProxy.

- `farm.json` holds the wrapper's state and is written before the wrapper acts on it.
- `wish.json` holds the latest `deploy` or `down` request, for the current or next wrapper.
- `status.json` holds the latest status report.
"""

from __future__ import annotations

import json
import os
import time
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final

from frameworks.runtime.liveness import is_alive
from frameworks.runtime.private_files import write_with_master
from frameworks.webfarm.core.farm import Instance
from frameworks.webfarm.core.rollout import Rollout
from mesos_py.base.atomic_files import write_atomically
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.formats import FORMAT_KEY, UnsupportedFormat, pop_format

FARM_FILE: Final = "farm.json"
REQUEST_FILE: Final = "wish.json"
STATUS_FILE: Final = "status.json"
_FORMAT: Final = 1
# The wrapper is considered stopped if status.json is older than this.
_STALE_S: Final = 15.0


@dataclass(slots=True)
class Record:
    """The content of farm.json.

    Attributes:
        wanted: The target number of instances.
        handled: The sequence number of the last processed request.
        asked: The last --site value given to `up`.
    """

    master: str = ""
    framework_id: str = ""
    wanted: int = 0
    handled: int = 0
    asked: str = ""
    rollout: Rollout = field(default_factory=Rollout)
    instances: list[Instance] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Request:
    """A request to deploy `site` or, if `down`, to stop the farm. `number` always increases."""

    number: int
    site: str = ""
    down: bool = False


class StateDirectory:
    """Access to the JSON files through which the wrapper and the CLI communicate."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def record(self) -> Record | None:
        """Load farm.json, or return None if there is no farm. Raises InvalidValue."""
        found = self._read(FARM_FILE)
        if found is None:
            return None
        try:
            instances = [Instance(**each) for each in found.pop("instances")]
            return Record(rollout=Rollout(**found.pop("rollout")), instances=instances, **found)
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            raise self._unreadable(FARM_FILE, error) from error

    def save(self, record: Record) -> None:
        text = json.dumps({FORMAT_KEY: _FORMAT, **asdict(record)})
        write_with_master(self.path / FARM_FILE, text, record.master)

    def request(self) -> Request | None:
        """Load the latest request, or return None. Raises InvalidValue naming the file."""
        found = self._read(REQUEST_FILE)
        try:
            return None if found is None else Request(**found)
        except TypeError as error:
            raise self._unreadable(REQUEST_FILE, error) from error

    def submit_request(self, *, site: str = "", down: bool = False) -> Request:
        """Write a request for the wrapper with the next sequence number."""
        last, record = self.request(), self.record()
        number = max(last.number if last else 0, record.handled if record else 0) + 1
        request = Request(number, site, down)
        # A file without a format key has version 1.
        write_atomically(self.path / REQUEST_FILE, json.dumps(asdict(request)))
        return request

    def no_farm(self) -> NotFound:
        """Build the error for a directory that holds no farm."""
        why = "does not exist; start one with `mesos-py webfarm up`"
        return NotFound("farm", str(self.path), why)

    def write_status(self, status: dict[str, Any]) -> None:
        """Write status.json with this process's id and the current time."""
        content = {FORMAT_KEY: _FORMAT, "pid": os.getpid(), "at_s": time.time(), **status}
        write_atomically(self.path / STATUS_FILE, json.dumps(content))

    def status(self) -> dict[str, Any] | None:
        """Load status.json, if present, adding `running` to show whether the wrapper is alive."""
        found = self._read(STATUS_FILE)
        if found is None:
            return None
        fresh = abs(time.time() - found.get("at_s", 0.0)) < _STALE_S
        pid = found.get("pid")
        found["running"] = fresh and isinstance(pid, int) and is_alive(pid)
        return found

    def clear(self) -> None:
        """Delete the farm's state files."""
        for name in (REQUEST_FILE, STATUS_FILE, FARM_FILE):
            (self.path / name).unlink(missing_ok=True)

    def _read(self, name: str) -> dict[str, Any] | None:
        try:
            found = json.loads((self.path / name).read_text())
        except FileNotFoundError:
            return None
        except (OSError, ValueError, RecursionError) as error:
            raise self._unreadable(name, error) from error
        if not isinstance(found, dict):
            raise self._unreadable(name, ValueError("not a JSON object"))
        try:
            pop_format(FORMAT_KEY, found, _FORMAT)
        except UnsupportedFormat as error:
            raise UnsupportedFormat(
                "state-dir", str(self.path / name), f"cannot be read: {error}"
            ) from None
        return found

    def _unreadable(self, name: str, error: Exception) -> InvalidValue:
        return InvalidValue("state-dir", str(self.path / name), f"cannot be read: {error}")
