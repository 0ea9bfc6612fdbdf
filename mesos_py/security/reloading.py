"""Values that are loaded from files and reloaded when the files change."""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterable
from pathlib import Path

from mesos_py.config import textfiles
from mesos_py.errors import HostNotReady, InvalidValue


class Reloadable[T]:
    """The result of `load`. The first load raises InvalidValue; a failed reload is only logged."""

    def __init__(self, name: str, files: Iterable[Path | None], load: Callable[[], T]) -> None:
        self.name = name
        self._files = [each for each in files if each is not None]
        self._load = load
        self._seen = self._stamps()
        self.value = load()
        # The reason why the files on disk are not in effect, if they are not.
        self.error: str | None = None

    def refresh(self) -> bool:
        """Reload if a file has changed, and return whether the value was replaced."""
        stamps = self._stamps()
        # Pipes, such as <(command), can be read only once.
        if stamps == self._seen or () in stamps:
            return False
        from mesos_py.telemetry import logs

        self._seen, log = stamps, logs.get("security")
        try:
            self.value = self._load()
        except InvalidValue as error:
            if error.message != self.error:
                log.error("reload failed; keeping the previous version", of=self.name, error=error)
            self.error = error.message
            if isinstance(error, HostNotReady):
                # Retry even if the files do not change. For example, a certificate may become valid
                # once the host's clock is corrected.
                self._seen = []
            return False
        self.error = None
        log.info("reloaded", of=self.name)
        return True

    def _stamps(self) -> list[tuple[int, ...] | None]:
        return [_stamp(each) for each in self._files]


def _stamp(path: Path) -> tuple[int, ...] | None:
    try:
        found = path.stat()
    except OSError:
        return None
    if not stat.S_ISREG(found.st_mode):
        return ()
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns


def json_setting[T](name: str, given: str, parse: Callable[[str, str], T]) -> Reloadable[T]:
    """Load a Mesos-style setting, which is either inline JSON or the path of a JSON file.

    `parse` receives the text and a description of its source.
    """
    if given.lstrip().startswith("{"):
        return Reloadable(name, (), lambda: parse(given, "the inline JSON"))
    path = Path(given.removeprefix("file://"))
    return Reloadable(name, [path], lambda: parse(textfiles.read_text(name, path), str(path)))


def is_world_readable(path: Path) -> bool:
    """Return whether every local user can read the file."""
    try:
        real = path.resolve()
        reachable = all(parent.stat().st_mode & stat.S_IXOTH for parent in real.parents)
        return reachable and bool(real.stat().st_mode & stat.S_IROTH)
    except OSError:
        return False
