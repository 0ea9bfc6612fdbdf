"""Pickling of functions together with their file names and source text.

cloudpickle drops file names, but user tracebacks need names and source lines even on hosts without
the files.
"""

from __future__ import annotations

import linecache
import types
from collections.abc import Iterable
from typing import IO, Any, Final

import cloudpickle

# cloudpickle's placeholder file name, and the size limit for source files.
_NO_FILE: Final = "<dynamic-code>"
_MAX_TEXT: Final = 256 * 1024


class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """A cloudpickle pickler that preserves code file names and collects them in `files`."""

    def __init__(self, file: IO[bytes], **options: Any) -> None:
        super().__init__(file, **options)
        self.files: set[str] = set()

    def reducer_override(self, obj: Any) -> Any:
        if type(obj) is not types.CodeType:
            return super().reducer_override(obj)
        self.files.add(obj.co_filename)
        constructor, parts = cloudpickle.Pickler.dispatch_table[types.CodeType](obj)
        return constructor, tuple(obj.co_filename if part == _NO_FILE else part for part in parts)


class SourceTexts:
    """Pickles as a dict of file name -> source text, except for paths under `exclude_prefix`.

    Pickle it after the functions, so that `files` is complete.
    """

    def __init__(self, files: set[str], exclude_prefix: str = "\0") -> None:
        self._files = files
        self._exclude_prefix = exclude_prefix

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (
            _texts(name for name in self._files if not name.startswith(self._exclude_prefix)),
        )


def register_sources(texts: dict[str, str]) -> None:
    """Put source text in linecache for tracebacks, overriding local files of the same name."""
    for name, text in texts.items():
        known = linecache.cache.get(name)
        if known is not None and known[0] == len(text):
            continue
        linecache.cache[name] = (len(text), None, text.splitlines(keepends=True), name)


def _texts(names: Iterable[str]) -> dict[str, str]:
    texts = {name: "".join(linecache.getlines(name)) for name in sorted(names)}
    return {name: text for name, text in texts.items() if len(text) <= _MAX_TEXT}
