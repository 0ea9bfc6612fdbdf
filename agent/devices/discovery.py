"""Find the devices that the CDI files and NVIDIA's driver list, and check them against the host."""

from __future__ import annotations

import contextlib
import functools
import glob
import grp
import os
import re
import stat
import string
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from agent.core.state.device_edits import DeviceNumber, Edits, Mount, Node
from agent.core.state.device_pool import NVIDIA, UNLISTED, Device, Inventory
from agent.devices import cdi, documents, driver
from mesos_py.errors import InvalidValue

MAX_FILES: Final = 256
# CDI does not allow ".yml". Such files are listed anyway, so that the mistake is reported.
_SUFFIXES: Final = (".json", ".yaml", ".yml")
# A mount in these directories may be missing, because it is the socket of an optional service such
# as nvidia-persistenced.
_RUNTIME_DIRECTORIES: Final = ("/run/", "/var/run/", "/tmp/")
_LIBRARY: Final = re.compile(r"(.+\.so)\.\d+\.[\d.]+")
_TO_EXCLUDE: Final = "to leave a GPU out, use --exclude-gpus"


class _File(NamedTuple):
    stamp: tuple[int, ...] = ()
    kind: str = ""
    entries: Sequence[cdi.Entry] = ()
    error: str = ""


class Discovery:
    """Finds devices, parsing only the files that have changed.

    Attributes:
        errors: Why the last scan skipped files or entries.
        notes: What else an operator should know about the last scan.
    """

    def __init__(self, kinds: Mapping[str, str], directories: Sequence[str]) -> None:
        """Set up the discovery of devices from the CDI files in `directories`.

        `kinds` maps each resource to its CDI kind, such as "gpus" to "nvidia.com/gpu".
        """
        self.errors: list[str] = []
        self.notes: set[str] = set()
        self._kinds, self._has_seen_driver = kinds, False
        self._directories = directories
        self._files: dict[Path, _File] = {}
        # A device stays in these two maps after it disappears. The agent can then report it as
        # missing, and still denies other tasks access to it.
        self._devices: dict[str, Device] = {}
        self._numbers: dict[str, DeviceNumber] = {}

    def scan(self, gpus: Sequence[driver.Gpu] = ()) -> Inventory:
        """Rescan, and return every device seen so far, in order of discovery.

        `gpus` are those that NVIDIA's driver lists, and take precedence over the CDI files. A
        device that is missing or unusable has its `problem` set.
        """
        self.errors, self.notes = [], set()
        if gpus and not self._has_seen_driver:
            # The GPUs of earlier scans came from a CDI file, which may list cards that are gone.
            self._has_seen_driver = True
            self._devices = {n: d for n, d in self._devices.items() if not n.startswith(NVIDIA)}
        listings = [self._list(Path(each).resolve()) for each in self._directories]
        self._files = {path: self._read(path) for paths in listings for path in paths}
        self.errors += [f"{path}: {file.error}" for path, file in self._files.items() if file.error]
        found: dict[str, Device] = {}
        _check_mount.cache_clear()
        for resource, kind in self._kinds.items():
            entries: dict[str, cdi.Entry] = {}
            for paths in self._newest(listings) if kind == NVIDIA else listings:
                entries |= self._entries(kind, paths)
            groups = cdi.distinct(entries.values(), os.path.realpath)
            if kind == NVIDIA and gpus:
                groups = list(driver.describe(gpus, groups))
                if entries:
                    self._note_differences(groups)
            listed = [*entries.values(), *(each[0] for each in groups)]
            for entry in listed:
                self._remember_numbers(entry)
            if resource == "gpus" or kind == NVIDIA:
                self._remember_unlisted(listed)
            for group in groups:
                # Prefer the name from earlier scans, because a container may hold the device under
                # that name.
                group.sort(key=lambda each: f"{kind}={each.name}" not in self._devices)
                device = self._device(resource, kind, group)
                found[device.name] = device
        why = "; ".join([UNLISTED, *self.errors[:1]])
        self._devices = {n: replace(each, problem=why) for n, each in self._devices.items()} | found
        return Inventory(tuple(self._devices.values()), frozenset(self._numbers.values()))

    def _newest(self, listings: Sequence[Sequence[Path]]) -> list[list[Path]]:
        """Return the files of the last directory that describes NVIDIA's GPUs.

        Each directory has a snapshot of the whole host, so a mixture would be wrong.
        """
        own = ([each for each in paths if self._files[each].kind == NVIDIA] for paths in listings)
        found = list(filter(None, own))
        for paths in found[:-1]:
            self.notes.add(f"{paths[0]} is ignored in favour of {found[-1][0]}; {_TO_EXCLUDE}")
        return found[-1:]

    def _note_differences(self, groups: Sequence[Sequence[cdi.Entry]]) -> None:
        for first, *_ in groups:
            if first.own.spec_dirs == driver.NO_FILE and not first.problem:
                text = (
                    "is missing or out of date in the CDI file, so the driver's description applies"
                )
                self.notes.add(f"{first.name} {text}; {_TO_EXCLUDE}")

    def _list(self, directory: Path) -> list[Path]:
        try:
            paths = [each for each in directory.iterdir() if each.suffix.lower() in _SUFFIXES]
        except FileNotFoundError:
            return []
        except OSError as error:
            self.errors.append(f"{directory}: {error.strerror}")
            return []
        if len(paths) > MAX_FILES:
            self.errors.append(f"{directory}: has more than {MAX_FILES} CDI files")
            return []
        return sorted(paths)

    def _read(self, path: Path) -> _File:
        try:
            status = path.stat()
            stamp = (status.st_ino, status.st_size, status.st_ctime_ns)
            if (cached := self._files.get(path)) is not None and cached.stamp == stamp:
                return cached
            document = documents.load(path)
            kind = cdi.kind_of(document)
            return _File(stamp, kind, cdi.parse(document) if kind in self._kinds.values() else ())
        except OSError as error:
            return _File(error=error.strerror or str(error))
        except (InvalidValue, ValueError) as error:
            return _File(stamp, error=str(error))

    def _entries(self, kind: str, paths: Sequence[Path]) -> dict[str, cdi.Entry]:
        """Return one directory's CDI entries by name, omitting names that are defined twice."""
        entries: dict[str, cdi.Entry] = {}
        origins: dict[str, Path] = {}
        for path in paths:
            file = self._files[path]
            for entry in file.entries if file.kind == kind else ():
                if (name := entry.name) in origins:
                    self.errors.append(f"{path}: {kind}={name} is also defined in {origins[name]}")
                    entries.pop(name, None)
                else:
                    own = replace(entry.own, spec_dirs=(str(path.parent),))
                    entries[name], origins[name] = replace(entry, own=own), path
        return entries

    def _remember_numbers(self, entry: cdi.Entry) -> None:
        for node in entry.own.nodes:
            if node.type == "p":
                continue
            try:
                self._numbers[node.host_path] = _check_node(node).number
            except OSError:
                if node.major != cdi.UNSET:
                    self._numbers.setdefault(node.host_path, node.number)

    def _remember_unlisted(self, entries: Sequence[cdi.Entry]) -> None:
        """Deny the GPUs that the CDI files leave out, such as /dev/nvidia0 beside /dev/nvidia1.

        CUDA numbers the GPUs that it can open, so such a GPU would get the work of a listed one.
        """
        shared = {node.host_path for each in entries for node in each.shared.nodes}
        paths = [node.host_path for each in entries for node in each.own.nodes]
        for stem in {path.rstrip(string.digits) for path in paths if path[-1].isdigit()}:
            for path in set(glob.glob(f"{glob.escape(stem)}[0-9]*")) - shared:  # noqa: PTH207
                with contextlib.suppress(OSError):
                    self._numbers[path] = _check_node(Node(path, path, "c", 0, 0)).number

    def _device(self, resource: str, kind: str, group: Sequence[cdi.Entry]) -> Device:
        first, ids = group[0], tuple(each.name for each in group)
        device = Device(resource, f"{kind}={first.name}", ids, first.problem)
        try:
            own = _without_absent_graphics(first.own) if kind == NVIDIA else first.own
            shared, own = _check_nodes(first.shared), _check_nodes(own)
        except OSError as error:
            return replace(device, problem=first.problem or f"{error.filename}: {error.strerror}")
        try:
            shared, own = self._check_mounts(shared), self._check_mounts(own)
        except OSError as error:
            lack = f"its CDI file is out of date: {error.filename}: {error.strerror}"
            shared, own = replace(shared, mounts=()), replace(own, mounts=())
            return replace(device, shared=shared, own=own, image_problem=lack)
        return replace(device, shared=shared, own=own, image_problem=first.image_problem)

    def _check_mounts(self, edits: Edits) -> Edits:
        """Fill in the mounts from the host. Raises OSError if a required file is missing."""
        mounts = []
        for mount in edits.mounts:
            try:
                mounts.append(_check_mount(mount))
            except FileNotFoundError:
                if not mount.container_path.startswith(_RUNTIME_DIRECTORIES):
                    raise
                self.notes.add(f"{mount.host_path}: missing, so not mounted")
        return replace(edits, mounts=tuple(mounts))


def _without_absent_graphics(edits: Edits) -> Edits:
    kept = [n for n in edits.nodes if not driver.is_for_graphics(n) or Path(n.host_path).exists()]
    if len(kept) == len(edits.nodes):
        return edits
    # The hooks of a GPU's own entry only create links to its graphics nodes.
    return replace(edits, nodes=tuple(kept), hooks=(), spec_dirs=driver.NO_FILE)


def _check_nodes(edits: Edits) -> Edits:
    """Fill in the device nodes from the host. Raises OSError if one is missing."""
    nodes = tuple(map(_check_node, edits.nodes))
    groups = tuple(dict.fromkeys((*edits.groups, *filter(None, map(_render_gid, nodes)))))
    return replace(edits, nodes=nodes, groups=groups)


def _render_gid(node: Node) -> int:
    """Return the GID of the `render` group if a node needs that group, and otherwise 0.

    AMD's CDI files list no `additionalGids`. Other groups, such as `disk` or `video`, are never
    inferred, because they open more than GPUs.
    """
    try:
        status = Path(node.host_path).stat()
        is_needed = status.st_mode & 0o066 == 0o060
        return status.st_gid if is_needed and grp.getgrgid(status.st_gid).gr_name == "render" else 0
    except KeyError, OSError:
        return 0


def _check_node(node: Node) -> Node:
    if node.type == "p":
        # The container runtime creates the FIFO, so it need not exist on the host.
        mode = 0o666 if node.file_mode == cdi.UNSET else node.file_mode & 0o777
        return replace(node, major=0, minor=0, file_mode=mode)
    status = Path(node.host_path).stat()
    if not (stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode)):
        raise OSError(0, "Not a device node", node.host_path)
    # Use the host's device numbers rather than the CDI file's, because some drivers get a new major
    # number at each boot.
    return replace(
        node,
        type="b" if stat.S_ISBLK(status.st_mode) else "c",
        major=os.major(status.st_rdev),
        minor=os.minor(status.st_rdev),
        file_mode=(status.st_mode if node.file_mode == cdi.UNSET else node.file_mode) & 0o777,
    )


# Results are cached during a scan, because every GPU lists the same dozens of driver libraries.
@functools.cache
def _check_mount(mount: Mount) -> Mount:
    if not mount.is_bind:
        return mount
    source = Path(mount.host_path)
    source.stat()
    if (library := _LIBRARY.fullmatch(source.name)) is None:
        return mount
    names = (library[1], *(f"{library[1]}.{version}" for version in range(10)))
    links = [each for each in map(source.with_name, names) if each.exists()]
    return replace(mount, links=tuple(each.name for each in links if each.samefile(source)))
