"""Locators, which find the hosts that store input files so that maps can run there.

The `mesos.locations` property selects one:

- `auto` (default): a file served by an agent is on that agent's host.
- `webhdfs://host:port`: ask an HDFS NameNode. `swebhdfs` uses HTTPS.
- `NAME:...`: a plug-in from the `mesos_py.mapreduce_locators` entry point group.
- Any other value: the URL or path of a location manifest.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data.input.listing import InputFile
from mesos_py.base import plugins
from mesos_py.errors import InvalidValue

GROUP: Final = "mesos_py.mapreduce_locators"

_BUILTINS: Final = {
    "auto": "frameworks.mapreduce.data.locations:Published",
    "webhdfs": "frameworks.mapreduce.data.input.webhdfs:WebHdfs",
    "swebhdfs": "frameworks.mapreduce.data.input.webhdfs:WebHdfs",
    "manifest": "frameworks.mapreduce.data.input.manifests:Manifest",
}


class Block(NamedTuple):
    """A byte range of a file and the hosts that store it.

    Attributes:
        start: Offset of the first byte.
        length: Number of bytes.
        hosts: Agent hostnames (`--hostname`), best first.
    """

    start: int
    length: int
    hosts: tuple[str, ...]


class Locator(ABC):
    """Base class for input location plug-ins.

    A locator is called once per job, on a thread that may block. Its results are placement hints
    and never change which data is read, so blocks may overlap or be missing.
    """

    def __init__(self, text: str, conf: Mapping[str, str]) -> None:
        """Create the locator. Subclasses should raise InvalidValue if `text` is invalid.

        Args:
            text: The full value of `mesos.locations`.
            conf: The job's properties.
        """
        self.text = text
        self.conf = conf

    @abstractmethod
    def hosts(self, files: Sequence[InputFile]) -> list[list[Block]]:
        """Return a list of blocks for each file, in the order of `files`.

        If a lookup fails, log a warning and return an empty list for that file.
        """


class Published(Locator):
    """The default locator, which places sandbox files on the host of the agent serving them."""

    def hosts(self, files: Sequence[InputFile]) -> list[list[Block]]:
        return [self._of(file) for file in files]

    @staticmethod
    def _of(file: InputFile) -> list[Block]:
        if not file.url.startswith(("http://", "https://")):
            return []
        parts = urlsplit(file.url)
        if not parts.path.startswith("/files/") or not parts.hostname:
            return []
        return [Block(0, max(0, file.size), (parts.hostname,))]


def locator(conf: Mapping[str, str]) -> Locator:
    """Create the locator selected by `mesos.locations`. Raises InvalidValue."""
    field = properties.LOCATIONS.name
    text = properties.LOCATIONS.of(conf).strip() or "auto"
    name = text.partition(":")[0]
    # Check the built-ins first, because listing plug-ins reads every installed package's metadata.
    if name not in _BUILTINS and name not in plugins.names(GROUP, _BUILTINS):
        name, text = "manifest", f"manifest:{text}"
    made = plugins.resolve(GROUP, _BUILTINS, name, field)(text, conf)
    if not isinstance(made, Locator):
        raise InvalidValue(field, text, f"{name} returned a {type(made).__name__}, not a Locator")
    return made
