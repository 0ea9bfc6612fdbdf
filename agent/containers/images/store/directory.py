"""The store's files (see docs/operations/image-store.md). All methods that do I/O block.

Images share a blob through hard links, so it disappears with the last image that has it.
"""

from __future__ import annotations

import contextlib
import json
import os
import secrets
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Final

from agent.containers.images.store.core.catalog import Proof, Record
from agent.containers.images.store.core.manifests import (
    ImageConfig,
    parse_manifest,
    select_platform,
)
from agent.containers.images.store.core.references import DIGEST, parse_reference
from agent.containers.images.store.core.space import Space
from agent.isolation.disk.walk import measure_tree
from agent.os_level.tree_removal import Trash
from mesos_py.base import syscalls
from mesos_py.base.atomic_files import write_durably
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.telemetry import logs

log = logs.get("agent.images")

FORMAT: Final = 1
ROOTFS: Final = "rootfs"
LAYOUT: Final = "oci"
_BLOBS: Final = f"{LAYOUT}/blobs/sha256"
_RECORD: Final = "image.json"


class StoreDirectory:
    """Moves complete images in and out by renaming, so that a crash never leaves part of one."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._images = root / "sha256"
        self._scratch = root / "tmp"

    def path(self, digest: str) -> Path:
        return self._images / _hex(digest)

    def scratch_path(self) -> Path:
        """Return an unused path that the next start cleans up."""
        return self._scratch / secrets.token_hex(8)

    def open(self) -> str:
        """Create or check the store, delete partial pulls, and return the fingerprint salt."""
        self.root.mkdir(0o700, parents=True, exist_ok=True)
        # Images contain setuid files and device nodes.
        self.root.chmod(0o700)
        marker = self.root / "store.json"
        if not marker.exists():
            _write(marker, {FORMAT_KEY: FORMAT, "salt": secrets.token_hex(16)})
        text = textfiles.read_text("image store", marker)
        content = textfiles.parse_json("image store", text, source=str(marker))
        pop_format(marker, content, FORMAT)
        if not isinstance(content, dict) or not isinstance(salt := content.get("salt"), str):
            raise InvalidValue("image store", str(marker), "has no salt; delete the file")
        self._images.mkdir(exist_ok=True)
        self._scratch.mkdir(exist_ok=True)
        for each in list(self._scratch.iterdir()):
            self.delete(each)
        return salt

    def load(self) -> list[tuple[Record, float]]:
        """Return each image with its time of last use."""
        found = []
        for path in list(self._images.iterdir()):
            digest = f"sha256:{path.name}"
            if not DIGEST.fullmatch(digest) or not (path / ROOTFS).is_dir():
                log.warning("deleting an incomplete image", path=str(path))
                self.delete(path)
                continue
            try:
                record = _decode(digest, (path / _RECORD).read_bytes())
            except (OSError, ValueError, LookupError, TypeError, InvalidValue) as error:
                # A container may still use the tree. Without proofs, a launch pulls again.
                log.warning("damaged image record", path=str(path), error=error)
                record = Record(digest, ImageConfig())
            found.append((record, path.stat().st_mtime))
        return found

    def stage(self, staging: Path, layers: Collection[str], sources: Iterable[str]) -> None:
        """Create a directory for a pull, with the layers that the images `sources` have."""
        (staging / _BLOBS).mkdir(parents=True)
        missing = set(layers)
        for source in map(self.path, sources):
            with contextlib.suppress(FileNotFoundError):  # collected meanwhile
                for blob in (source / _BLOBS).iterdir():
                    if (digest := f"sha256:{blob.name}") in missing:
                        os.link(blob, blob_path(staging, digest))
                        missing.remove(digest)

    def save(self, record: Record, staging: Path | None = None) -> None:
        """Write a record. If the image is new, move the flushed `staging` into place."""
        content = {
            "config": asdict(record.config),
            "size_bytes": record.size_bytes,
            "proofs": [
                {"name": str(each.reference), "login": each.login} for each in record.proofs
            ],
        }
        target = self.path(record.digest)
        if staging is None or target.exists():
            _write(target / _RECORD, content)
        else:
            _write(staging / _RECORD, content)
            staging.rename(target)
            _fsync(self._images)

    def save_use_times(self, used_at: Mapping[str, float]) -> None:
        for digest, timestamp in used_at.items():
            with contextlib.suppress(OSError):  # only the order of removal depends on it
                os.utime(self.path(digest), (timestamp, timestamp))

    def retire(self, digest: str) -> Path:
        """Move an image out of the store, and return the path to `delete`."""
        retired = self.scratch_path()
        with contextlib.suppress(FileNotFoundError):
            self.path(digest).rename(retired)
        return retired

    def delete(self, path: Path) -> None:
        """Delete a tree, if it exists. The next start tries again after an error."""
        try:
            # Otherwise, a power loss could bring back a retired image with files missing.
            _fsync(self._images)
            with _opened(self.root) as root, _opened(path.parent) as parent:
                with contextlib.closing(Trash(root, self._scratch.name)) as trash:
                    trash.take(parent, path.name)
                    if problems := trash.empty_taken():
                        raise problems[0]
        except FileNotFoundError:
            pass
        except OSError as error:
            log.error("cannot delete image files", path=str(path), error=error)

    def flush(self) -> None:
        """Make unpacked trees durable, with one call instead of an fsync per file."""
        with _opened(self.root) as fd:
            syscalls.syncfs(fd)

    def space(self) -> Space:
        disk = os.statvfs(self.root)
        unit = disk.f_frsize
        return Space(disk.f_blocks * unit, disk.f_bavail * unit, disk.f_files, disk.f_favail)


def blob_path(image: Path, digest: str) -> Path:
    return image / _BLOBS / _hex(digest)


def config_blob(image: Path, machine: str) -> bytes:
    """Read the configuration of a stored or staged image. Raises OSError or InvalidValue."""
    # Conversion to OCI changes the digests, so start from skopeo's index.
    digest = select_platform((image / LAYOUT / "index.json").read_bytes(), machine) or ""
    config = parse_manifest(blob_path(image, digest).read_bytes()).config
    return blob_path(image, config).read_bytes()


def disk_usage(path: Path) -> int:
    with _opened(path) as fd:
        return measure_tree(fd).bytes


def _decode(digest: str, data: bytes) -> Record:
    content = json.loads(data)
    config = content["config"]
    config |= {key: tuple(config[key]) for key in ("entrypoint", "cmd")}
    proofs = (Proof(parse_reference(each["name"]), each["login"]) for each in content["proofs"])
    return Record(digest, ImageConfig(**config), int(content["size_bytes"]), tuple(proofs))


def _hex(digest: str) -> str:
    return digest.removeprefix("sha256:")


def _write(path: Path, content: object) -> None:
    write_durably(path, json.dumps(content).encode(), private=True)
    _fsync(path.parent)


def _fsync(directory: Path) -> None:
    with _opened(directory) as fd:
        os.fsync(fd)


@contextlib.contextmanager
def _opened(directory: Path) -> Iterator[int]:
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield fd
    finally:
        os.close(fd)
