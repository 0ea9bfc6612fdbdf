"""Small registries and backup files."""

from __future__ import annotations

import contextlib
import hashlib
import tempfile
from pathlib import Path

from master.backup import file
from master.registry.snapshot import Snapshot
from mesos_py.v1.registry_pb2 import Cluster

UPLOAD = b"archive"
DIGEST = hashlib.sha256(UPLOAD).hexdigest()
RECORDS = {
    "cluster": Cluster(id="one").SerializeToString(),
    "jobs/job/a": b"{}",
    "jobs/job/a/version/1": b"hunter2",
    f"jobs/upload/{DIGEST}/ann": b"",
}


def write_backup(path: Path, records: dict[str, bytes] = RECORDS, upload: bytes = UPLOAD) -> Path:
    with tempfile.TemporaryFile(buffering=0) as content:
        content.write(upload)
        encoder = file.Encoder(Snapshot(7, records), {("ann", DIGEST): content})
        with contextlib.closing(encoder):
            encoder.prepare()
            file.write(path, encoder.chunks())
    return path
