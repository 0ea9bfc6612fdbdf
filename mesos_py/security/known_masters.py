"""The masters that an agent or a client has learned from its cluster.

The leader attaches a signed list of the masters to replies that it sends anyway. The receiver
stores the list in `masters.json`, and then uses the list instead of its configured addresses.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from mesos_py.base.address import Address, parse_address
from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.security.identity_files import DEFAULTS_FILE

if TYPE_CHECKING:
    from mesos_py.security.tls.contexts import Tls
    from mesos_py.v1.types_pb2 import SignedMasterList

MASTERS_FILE: Final = "masters.json"
FORMAT: Final = 1
# Every server certificate is valid for clients on its own host.
LOCAL_HOSTS: Final = ("localhost", "127.0.0.1", "::1")


class MasterList(NamedTuple):
    """The masters of a cluster. `aliases` are the further names in their certificates."""

    cluster_id: str
    hosts: Sequence[str]
    aliases: Sequence[str]
    port: int
    http_port: int

    @classmethod
    def parse(cls, document: object) -> MasterList:
        """Validate decoded JSON, ignoring the keys of later releases. Raises InvalidValue."""
        content = fields.json_object("masters", document)
        hosts, aliases = (
            [fields.text(key, each) for each in fields.array(key, content.get(key))]
            for key in ("hosts", "aliases")
        )
        port, http_port = (
            fields.integer(key, content.get(key), 1, 65535) for key in ("port", "http_port")
        )
        _parse_addresses(",".join(str(Address(each, port)) for each in hosts))
        cluster_id = fields.string("cluster_id", content.get("cluster_id"))
        return cls(cluster_id, hosts, aliases, port, http_port)

    def addresses(self, configured: Sequence[Address], port: int) -> list[Address]:
        """Return the configured addresses that are still valid, followed by the other masters."""
        # An alias or a local tunnel may be the client's only route to the cluster.
        valid = {*self.hosts, *self.aliases, *LOCAL_HOSTS}
        kept = [each for each in configured if each.host.lower().removesuffix(".") in valid]
        return list(dict.fromkeys((*kept, *(Address(each, port) for each in self.hosts))))


class KnownMasters:
    """The addresses in `configured`, as updated by the list of masters stored in `directory`."""

    def __init__(self, directory: Path, configured: str) -> None:
        self._path = directory.absolute() / MASTERS_FILE
        self._configured = configured
        self._last_offered: SignedMasterList | None = None
        self.learned: MasterList | None = None
        # The file is only a cache, so an unreadable file counts as missing.
        with contextlib.suppress(OSError, ValueError, RecursionError, InvalidValue):
            content = fields.json_object(MASTERS_FILE, json.loads(self._path.read_bytes()))
            pop_format(self._path, content, FORMAT)
            # An operator's change of the configured addresses overrides the stored list.
            if content.get("configured") == configured:
                self.learned = MasterList.parse(content)

    def addresses(self) -> list[Address]:
        """Return the masters' gRPC addresses."""
        configured, learned = _parse_addresses(self._configured), self.learned
        return learned.addresses(configured, learned.port) if learned else configured

    def reload(self) -> None:
        """Adopt the masters that the identity names now, as after a login to a moved master."""
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError, InvalidValue):
            master = str(json.loads(self._path.with_name(DEFAULTS_FILE).read_bytes())["master"])
            if master.strip() != self._configured and _parse_addresses(master):
                self._configured, self.learned, self._last_offered = master.strip(), None, None

    def http_addresses(self, configured: Sequence[Address]) -> list[Address]:
        """Return the masters' HTTP addresses, or `configured` if no list was learned."""
        learned = self.learned
        return learned.addresses(configured, learned.http_port) if learned else list(configured)

    def location(self) -> str:
        """Return a value for --master whose users keep this list up to date."""
        if "://" in self._configured:
            return self._configured
        text = ",".join(map(str, self.addresses())) if self.learned else self._configured
        location = _Location(text)
        location.known = self
        return location

    @staticmethod
    def of(master: str) -> KnownMasters | None:
        """Return the source of a result of `location`, or None for an explicit address."""
        return master.known if isinstance(master, _Location) else None

    def has_learned(self, content: str) -> bool:
        """Return whether the `content` of a signed list equals the stored list."""
        try:
            return MasterList.parse(json.loads(content)) == self.learned
        except ValueError, RecursionError, InvalidValue:
            return False

    def learn(self, signed: SignedMasterList, get_tls: Callable[[], Tls | None]) -> None:
        """Adopt and store the list in a leader's reply. Failures are only logged."""
        if not signed.content or signed == self._last_offered:
            return
        from mesos_py.telemetry import logs

        # Copy the submessage, which would otherwise keep the whole reply in memory.
        self._last_offered = type(signed).FromString(signed.SerializeToString())
        log, path = logs.get("security"), str(self._path)
        try:
            offered = MasterList.parse(json.loads(signed.content))
            if offered != self.learned and (tls := get_tls()) is not None:
                from mesos_py.security.joining import master_list

                master_list.verify(signed, tls.trust)
                self._adopt(offered)
        except (ValueError, RecursionError, InvalidValue) as error:
            log.warning("ignoring the leader's list of masters", error=error, path=path)
        except OSError as error:
            log.debug("cannot store the list of masters", error=error, path=path)

    def _adopt(self, new: MasterList) -> None:
        from mesos_py.base.atomic_files import write_atomically

        # A restored copy has the same CA, and may run on the host of a former master. The same
        # masters may change their cluster ID, which happens when they lose their registry.
        old = self.learned
        if old and old.cluster_id != new.cluster_id and set(old.hosts) != set(new.hosts):
            raise InvalidValue("cluster", new.cluster_id, f"is not the known {old.cluster_id}")
        self.learned = new
        content = {FORMAT_KEY: FORMAT, "configured": self._configured, **new._asdict()}
        write_atomically(self._path, json.dumps(content), mode=0o644, durable=True, parents=False)


class _Location(str):
    """A default --master value. The type distinguishes it from the same text given by a user."""

    __slots__ = ("known",)
    known: KnownMasters

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        # A pickled copy may reach a host that lacks the identity's directory.
        return str, (str(self),)


def _parse_addresses(text: str) -> list[Address]:
    return [parse_address(each, "master") for each in text.strip().split(",")]
