"""The contents of a whole registry, independent of its backend. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

import zstandard
from google.protobuf.message import DecodeError

from master.core.state import registry as keys
from master.registry.base import FORMAT, MAX_EPOCH, Claimed, check
from mesos_py.errors import InvalidValue
from mesos_py.formats import check_format
from mesos_py.v1 import backup_pb2, registry_pb2

# The key prefix of jobs. A job is stored at `jobs/job/ID`, with further records below that key.
JOB: Final = "jobs/job/"
# The key prefix of the uploads that jobs use, as in `jobs/upload/SHA256/USER`.
UPLOAD: Final = "jobs/upload/"
_SETTINGS: Final = {
    "role policies": (keys.ROLE, keys.WEIGHT),
    "a resource plan": (keys.PLAN,),
    "advance reservations": (keys.CALENDAR,),
    "a maintenance schedule": (keys.MAINTENANCE,),
}


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The epoch, the records and the format of a registry at one moment."""

    epoch: int
    records: Mapping[str, bytes]
    format: int = FORMAT

    @classmethod
    def of(cls, stored: Claimed) -> Snapshot:
        return cls(stored.epoch, stored.records, stored.format)

    @classmethod
    def unpack(cls, data: bytes, source: str) -> Snapshot:
        """Decode the result of `pack`. Raises InvalidValue naming `source`, or TooLarge."""
        try:
            message = backup_pb2.Snapshot.FromString(zstandard.decompress(data))
        except (zstandard.ZstdError, DecodeError) as error:
            raise InvalidValue("backup", source, f"is damaged: {error}") from None
        check_format(f"the registry in {source}", message.format, FORMAT)
        if message.epoch >= MAX_EPOCH // 2:
            raise InvalidValue("backup", source, f"is damaged: its epoch is {message.epoch}")
        records = {each.key: each.value for each in message.records}
        # Reject records that cannot be stored. Once the restore was committed, every master would
        # fail while trying to finish it.
        check([records])
        for key, value in records.items():
            if len(value) > keys.MAX_RECORD_BYTES:
                raise keys.too_large(key, len(value), keys.MAX_RECORD_BYTES)
        return cls(message.epoch, records, message.format)

    def pack(self) -> bytes:
        """Encode and compress the snapshot."""
        message = backup_pb2.Snapshot(format=self.format, epoch=self.epoch)
        for key, value in sorted(self.records.items()):
            message.records.add(key=key, value=value)
        return zstandard.ZstdCompressor(write_checksum=True).compress(message.SerializeToString())

    @property
    def cluster_id(self) -> str:
        return registry_pb2.Cluster.FromString(self.records.get(keys.CLUSTER, b"")).id

    @property
    def is_suspect(self) -> bool:
        return bool(registry_pb2.Cluster.FromString(self.records.get(keys.CLUSTER, b"")).suspicion)

    @property
    def restoration_id(self) -> str:
        return registry_pb2.Restoration.FromString(self.records.get(keys.RESTORATION, b"")).id

    @property
    def starts_new_cluster(self) -> bool:
        record = self.records.get(keys.RESTORATION, b"")
        return registry_pb2.Restoration.FromString(record).new_cluster

    @property
    def jobs(self) -> int:
        return sum("/" not in name for name in self.names(JOB))

    def names(self, prefix: str) -> set[str]:
        """Return the keys that start with `prefix`, with the prefix removed."""
        return {key.removeprefix(prefix) for key in self.records if key.startswith(prefix)}

    def user_data(self) -> str:
        """Describe the records that users have stored, or return "" if there are none.

        Agents, framework owners and the cached security policy do not count, because a new master
        records them by itself.
        """
        found = [f"{jobs} job{'s' * (jobs > 1)}"] if (jobs := self.jobs) else []
        for name, prefixes in _SETTINGS.items():
            if any(value and key.startswith(prefixes) for key, value in self.records.items()):
                found.append(name)
        values = (self.records[keys.AGENT + name] for name in self.names(keys.AGENT))
        agents = map(registry_pb2.Agent.FromString, values)
        if any(each.deactivated or each.HasField("gone_time") for each in agents):
            found.append("deactivated or gone agents")
        return ", ".join(found)


def uploads_of(record_keys: Iterable[str]) -> list[tuple[str, str]]:
    """Return the user and digest of each upload that these records refer to."""
    names = (key.removeprefix(UPLOAD) for key in record_keys if key.startswith(UPLOAD))
    return sorted((user, digest) for digest, _, user in (name.partition("/") for name in names))
