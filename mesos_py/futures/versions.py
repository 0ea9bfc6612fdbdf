"""The comparison of the client's library versions with those of its workers."""

from __future__ import annotations

import contextlib
import re
import sys
import threading
from pathlib import Path
from typing import Final

_METADATA: Final = re.compile(r"([^-]+)-([^-]+).*\.(?:dist|egg)-info")
# Every client imports these, whether or not its calls use them.
_IGNORED: Final = re.compile(
    "mesos_py|aiohappyeyeballs|cloudpickle|grpcio|protobuf|rich|setuptools|typing_extensions"
)


def installed() -> dict[str, str]:
    """Return the version of each library. Reads only file names, so that workers start quickly."""
    found = {}
    for directory in reversed(sys.path):
        with contextlib.suppress(OSError):
            for path in Path(directory).iterdir():
                if match := _METADATA.fullmatch(path.name):
                    found[match[1].lower().replace(".", "_")] = match[2]
    return found


class VersionCheck:
    """The libraries whose version differs on some worker. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._own = {k: v for k, v in installed().items() if not _IGNORED.fullmatch(k)}
        # The description and the modules of each difference that has not been reported.
        self._unreported: dict[str, set[str]] = {}
        self._module_count = 0

    def add(self, host: str, versions: dict[str, str]) -> None:
        """Compare the result of `installed` on a worker."""
        with self._lock:
            for name, version in versions.items():
                if self._own.get(name, version) != version:
                    text = f"{name} is {self._own.pop(name)} here and {version} on {host}"
                    self._unreported[text], self._module_count = _modules_of(name), 0

    def take_imported(self) -> list[str]:
        """Describe the differing libraries that the client has imported, each only once."""
        with self._lock:
            if self._module_count == len(sys.modules):
                return []
            self._module_count = len(sys.modules)
            found = [text for text, names in self._unreported.items() if sys.modules.keys() & names]
            for text in found:
                del self._unreported[text]
            return sorted(found)


def _modules_of(library: str) -> set[str]:
    # Workers do not need this slow import.
    from importlib import metadata

    names = {library}
    for each in metadata.distributions(name=library):
        paths = re.findall(r"^([\w/]+?)(?:/__init__)?\.py,", each.read_text("RECORD") or "", re.M)
        names.update(path.replace("/", ".") for path in paths)
    return names
