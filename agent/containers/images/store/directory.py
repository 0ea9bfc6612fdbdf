"""The store's files (see docs/reference/cluster/image-store.md). All methods that do I/O block."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
from collections.abc import Collection, Iterator, Mapping
from dataclasses import asdict, astuple, replace
from pathlib import Path
from typing import Any, Final

from agent.containers.images.store.core.catalog import Layer, Proof, Record
from agent.containers.images.store.core.manifests import ImageConfig
from agent.containers.images.store.core.references import DIGEST, parse_reference
from agent.containers.images.store.core.space import Space
from agent.containers.images.store.flush import fsync
from agent.isolation.disk.walk import measure_tree
from agent.os_level.tree_removal import Trash
from mesos_py.base.atomic_files import write_durably
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.telemetry import logs

log = logs.get("agent.images")

FORMAT: Final = 2
MARKER: Final = "store.json"
RECORD: Final = "image.json"
# The single tree of an image that has no layers.
ROOTFS: Final = "rootfs"
# The list of an image's layers. It is written once and kept separate from image.json, so that
# layers in use are not deleted if image.json is damaged.
_LAYERS: Final = "layers.json"
DAMAGED: Final = (ValueError, LookupError, TypeError, InvalidValue)


class StoreDirectory:
    """The image store's directory on disk.

    Layers and images are added and removed by atomic renames, so a crash never leaves one
    incomplete. Layers are added before their image and removed after it.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self._images = root / "sha256"
        self._layers = root / "layers"
        self._scratch = root / "tmp"

    def path(self, digest: str) -> Path:
        return self._images / _hex(digest)

    def layer_path(self, layer_id: str) -> Path:
        return self._layers / layer_id

    def trees(self, record: Record) -> tuple[Path, ...]:
        """Return the directories to stack for an image, lowest first."""
        layers = tuple(self.layer_path(each.id) for each in record.layers)
        return layers or (self.path(record.digest) / ROOTFS,)

    def scratch_path(self) -> Path:
        """Return a new temporary path. Leftover files there are deleted when the agent starts."""
        return self._scratch / secrets.token_hex(8)

    def open(self) -> str:
        """Create or validate the store, and delete unfinished pulls.

        Returns the salt for hashing registry credentials.
        """
        self.root.mkdir(0o700, parents=True, exist_ok=True)
        # Keep other users out, because images contain setuid files and device nodes.
        self.root.chmod(0o700)
        marker = self.root / MARKER
        if not marker.exists():
            write_json(marker, {FORMAT_KEY: FORMAT, "salt": secrets.token_hex(16)})
        _, salt = read_marker(self.root)
        self._scratch.mkdir(exist_ok=True)
        for each in list(self._scratch.iterdir()):
            self.delete(each)
        self._images.mkdir(exist_ok=True)
        self._layers.mkdir(exist_ok=True)
        return salt

    def load(self) -> list[tuple[Record, float]]:
        """Return each image with its time of last use, and delete the layers that no image uses."""
        found = []
        for path in list(self._images.iterdir()):
            used_at = path.lstat().st_mtime
            if record := self._load_image(path):
                found.append((record, used_at))
            else:
                log.warning("deleting an incomplete image", path=str(path))
                self.delete(path)
        used = {each.id for record, _ in found for each in record.layers}
        for path in self.retire_layers({each.name for each in self._layers.iterdir()} - used):
            self.delete(path)
        return found

    def _load_image(self, path: Path) -> Record | None:
        bare = Record(f"sha256:{path.name}", ImageConfig(), layers=_read_layers(path))
        present = [each.is_dir() for each in self.trees(bare)]
        if not DIGEST.fullmatch(bare.digest) or not any(present):
            return None
        try:
            if not all(present):
                raise ValueError("a layer is missing")
            return _decode(bare, json.loads((path / RECORD).read_bytes()))
        except (OSError, *DAMAGED) as error:
            # Keep the files, because a container may still use them. The `bare` record does not
            # authorize anyone to use the image, so the next launch pulls the image again.
            log.warning("damaged image record", path=str(path), error=error)
            return bare

    def save(self, record: Record, staging: Path | None = None) -> None:
        """Move an image's new layers from `staging` into the store, and write its record.

        The layers must already be flushed to disk.
        """
        if staging is not None:
            for layer in record.layers:
                if not self.layer_path(layer.id).exists():
                    (staging / layer.id).rename(self.layer_path(layer.id))
            fsync(self._layers)
        target = self.path(record.digest)
        if staging is None or target.exists():
            write_json(target / RECORD, _encode(record))
            return
        (image := staging / "image").mkdir()
        layers = json.dumps([astuple(each) for each in record.layers])
        write_durably(image / _LAYERS, layers.encode(), private=True)
        write_json(image / RECORD, _encode(record))
        image.rename(target)
        fsync(self._images)

    def save_use_times(self, used_at: Mapping[str, float]) -> None:
        for digest, timestamp in used_at.items():
            with contextlib.suppress(OSError):  # These times affect only the order of removal.
                os.utime(self.path(digest), (timestamp, timestamp))

    def retire(self, digest: str) -> Path:
        """Move an image out of the store, and return the path to `delete`."""
        return self._retire(self._images, [_hex(digest)])[0]

    def retire_layers(self, ids: Collection[str]) -> list[Path]:
        """Move layers out of the store, and return the paths to `delete`."""
        return self._retire(self._layers, ids) if ids else []

    def _retire(self, parent: Path, names: Collection[str]) -> list[Path]:
        retired = {name: self.scratch_path() for name in names}
        for name, path in retired.items():
            with contextlib.suppress(FileNotFoundError):
                (parent / name).rename(path)
        # Make the renames durable before any deletion. Otherwise, a power loss could put a partly
        # deleted tree back into the store.
        fsync(parent)
        return list(retired.values())

    def delete(self, path: Path) -> None:
        """Delete a directory tree, if it exists. A failure is retried when the agent restarts."""
        try:
            with _opened(self.root) as root, _opened(path.parent) as parent:
                with contextlib.closing(Trash(root, self._scratch.name)) as trash:
                    trash.take(parent, path.name)
                    if problems := trash.empty_taken():
                        raise problems[0]
        except FileNotFoundError:
            pass
        except OSError as error:
            log.error("cannot delete image files", path=str(path), error=error)

    def space(self) -> Space:
        disk = os.statvfs(self.root)
        unit = disk.f_frsize
        return Space(disk.f_blocks * unit, disk.f_bavail * unit, disk.f_files, disk.f_favail)


def read_marker(root: Path) -> tuple[int, str]:
    """Return a store's format and salt. Raises InvalidValue."""
    marker = root / MARKER
    text = textfiles.read_text("image store", marker)
    content = textfiles.parse_json("image store", text, source=str(marker))
    version = pop_format(marker, content, FORMAT)
    if not isinstance(content, dict) or not isinstance(salt := content.get("salt"), str):
        raise InvalidValue("image store", str(marker), "has no salt; delete the file")
    return version, salt


def disk_usage(path: Path) -> int:
    """Return the bytes below `path`, or 0 if it is not a directory."""
    try:
        with _opened(path, os.O_NOFOLLOW) as fd:
            return measure_tree(fd).bytes
    except FileNotFoundError, NotADirectoryError:
        return 0


def _read_layers(image: Path) -> tuple[Layer, ...]:
    try:
        entries = json.loads((image / _LAYERS).read_bytes())
        return tuple(Layer(str(name), int(size)) for name, size in entries)
    except (FileNotFoundError, NotADirectoryError, *DAMAGED):
        return ()


def _encode(record: Record) -> dict[str, object]:
    return {
        "config": asdict(record.config),
        "size_bytes": record.size_bytes,
        "proofs": [
            {"name": str(each.reference), "login": each.login, "source": each.source}
            for each in record.proofs
        ],
        "tenants": record.tenants,
    }


def _decode(bare: Record, content: Any) -> Record:
    config = dict(content["config"])
    config |= {key: tuple(config[key]) for key in ("entrypoint", "cmd", "volumes")}
    return replace(
        bare,
        config=ImageConfig(**config),
        size_bytes=int(content["size_bytes"]),
        proofs=tuple(
            Proof(parse_reference(each["name"]), each["login"], each["source"])
            for each in content["proofs"]
        ),
        tenants=tuple(content["tenants"]),
    )


def _hex(digest: str) -> str:
    return digest.removeprefix("sha256:")


def write_json(path: Path, content: object) -> None:
    write_durably(path, json.dumps(content).encode(), private=True)
    fsync(path.parent)


@contextlib.contextmanager
def _opened(directory: Path, flags: int = 0) -> Iterator[int]:
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | flags)
    try:
        yield fd
    finally:
        os.close(fd)
