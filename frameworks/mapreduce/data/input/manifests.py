"""Location manifests: JSON files that list the hosts storing each input file.

```json
{"version": 1,
 "files": {
   "logs/2026-11-28.txt": ["node1", "node2"],
   "hdfs://nn:8020/data/big": [{"start": 0, "length": 134217728, "hosts": ["node1"]},
                               {"start": 134217728, "length": 134217728, "hosts": ["node3"]}],
   "/mnt/bricks/7/": ["node7"]}}
```

A key is a URL, an absolute path or a path relative to the manifest. A key ending in a slash covers
all files below it that have no entry of their own. A plain host list covers the whole file.
Manifests provide locality on shared file systems backed by the agents' disks.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data import files
from frameworks.mapreduce.data.input.listing import InputFile
from frameworks.mapreduce.data.locations import Block, Locator
from mesos_py.config.textfiles import decode_text
from mesos_py.errors import InvalidValue


class _Block(msgspec.Struct, forbid_unknown_fields=True):
    start: int
    length: int
    hosts: tuple[str, ...]


class _Manifest(msgspec.Struct, forbid_unknown_fields=True):
    files: dict[str, list[str | _Block]]
    version: int = 1


class Manifest(Locator):
    """The `manifest:URL` locator. The constructor reads the file and may raise InvalidValue."""

    def __init__(self, text: str, conf: Mapping[str, str]) -> None:
        super().__init__(text, conf)
        url = text.removeprefix("manifest:")
        fs, path = files.resolve(url, conf, properties.LOCATIONS.name)
        self._base = files.absolute(url, conf).rpartition("/")[0]
        self._blocks = dict(self._entries(url, _read(url, fs, path)))

    def _entries(self, url: str, manifest: _Manifest) -> Iterator[tuple[str, list[Block]]]:
        if manifest.version != 1:
            why = f"has unsupported version {manifest.version}; expected 1"
            raise InvalidValue(properties.LOCATIONS.name, url, why)
        for name, given in manifest.files.items():
            whole = tuple(one for one in given if isinstance(one, str))
            blocks = [one for one in given if isinstance(one, _Block)]
            if whole and blocks:
                why = f"{name} has both hosts and blocks"
                raise InvalidValue(properties.LOCATIONS.name, url, why)
            found = [Block(one.start, one.length, one.hosts) for one in blocks]
            yield self._absolute(name), [Block(0, 1 << 62, whole)] if whole else found

    def _absolute(self, name: str) -> str:
        if not name.startswith("/") and "://" not in name:
            return f"{self._base}/{name}"
        slash = "/" if name.endswith("/") else ""
        return files.absolute(name, self.conf, properties.LOCATIONS.name).rstrip("/") + slash

    def hosts(self, files: Sequence[InputFile]) -> list[list[Block]]:
        return [self._of(file.url) for file in files]

    def _of(self, url: str) -> list[Block]:
        found = self._blocks.get(url)
        while found is None and "/" in url:
            url = url.rstrip("/").rpartition("/")[0]
            found = self._blocks.get(url + "/")
        return found or []


def _read(url: str, fs: files.FileSystem, path: str) -> _Manifest:
    field = properties.LOCATIONS.name
    try:
        data: bytes = fs.cat_file(path)
    except Exception as error:
        # Each fsspec backend has its own exception types.
        raise InvalidValue(field, url, f"cannot be read: {files.describe_error(error)}") from error
    try:
        return msgspec.json.decode(decode_text(field, data, source=url), type=_Manifest)
    except msgspec.MsgspecError as error:
        raise InvalidValue(field, url, f"is not a valid location manifest: {error}") from None
