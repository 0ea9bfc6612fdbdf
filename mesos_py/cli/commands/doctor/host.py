"""Gather facts about this machine. None of them needs root."""

from __future__ import annotations

import contextlib
import os
import resource
import socket
from pathlib import Path
from typing import Any, Final

import psutil

from mesos_py.base.image_tools import DEBIAN_PACKAGES, ToolTooOld, find_tool, uses_dnf
from mesos_py.cli.commands.doctor.facts import Host, LocalMaster, Unknown, Values
from mesos_py.config import textfiles
from mesos_py.errors import MesosPyError
from mesos_py.host.hosts_file import read_stale_line
from mesos_py.telemetry.host import disk_values

MASTER_CONFIG: Final = "/etc/mesos-py/master.conf"
MASTER_WORK_DIR: Final = "/var/lib/mesos-py/master"


def inspect_host(work_dir: Path) -> Host:
    """Inspect this machine, on which `work_dir` need not exist yet."""
    # Check the soft limit, because an agent does not raise the limit that it inherits.
    soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    path = work_dir.absolute()
    missing_tools, outdated_tools = _image_tools()
    return Host(
        str(work_dir),
        _disk(path),
        soft_limit,
        _controllers(),
        _is_read_only(path),
        missing_tools,
        _has_overlayfs(),
        uses_dnf=uses_dnf(),
        outdated_image_tools=outdated_tools,
    )


def inspect_master() -> LocalMaster | None:
    """Inspect the master that is installed on this machine, if there is one."""
    source = os.environ.get("MESOS_PY_MASTER_CONFIG") or MASTER_CONFIG
    flags: dict[str, Any] = {}
    # Other users than root may be unable to read the file, and then check the default directory.
    with contextlib.suppress(MesosPyError):
        text = textfiles.read_text("config", source)
        flags = dict(textfiles.parse_toml("config", text, source=source).get("master", {}))
    if not (flags or os.path.lexists(source)):
        return None
    work_dir, name = str(flags.get("work-dir", MASTER_WORK_DIR)), str(flags.get("hostname", ""))
    names = {*own_names(), "localhost", name}
    line = read_stale_line(name)
    return LocalMaster(names, work_dir, _disk(Path(work_dir).absolute()), line)


def own_names() -> set[str]:
    """Return the host name and addresses that an agent on this machine may advertise."""
    interfaces = psutil.net_if_addrs().values()
    return {socket.gethostname(), *(each.address for entries in interfaces for each in entries)}


def _disk(path: Path) -> Values:
    try:
        return disk_values(path)
    except OSError as error:
        if isinstance(error, FileNotFoundError) and not os.path.lexists(path):
            return _disk(path.parent)
        return Unknown(f"{path}: {error.strerror}", "Check --work-dir, or run as its owner.")


def _is_read_only(path: Path) -> bool:
    for each in (path, *path.parents):
        with contextlib.suppress(OSError):
            return bool(os.statvfs(each).f_flag & os.ST_RDONLY)
    return False


def _image_tools() -> tuple[dict[str, str], list[str]]:
    """Return the package of each missing tool, and a message for each tool that is too old."""
    # Also search the sbin directories, because the agent runs as root and has them on its PATH.
    path = f"{os.environ.get('PATH', os.defpath)}:/usr/local/sbin:/usr/sbin:/sbin"
    missing, outdated = {}, []
    for tool, package in DEBIAN_PACKAGES.items():
        try:
            if find_tool(tool, path) is None:
                missing[tool] = package
        except ToolTooOld as error:
            outdated.append(error.message)
    return missing, outdated


def _has_overlayfs() -> bool:
    with contextlib.suppress(OSError):
        if "overlay" in Path("/proc/filesystems").read_text().split():
            return True
        # An installed module is enough, because the first mount loads it.
        return "/overlay.ko" in Path("/lib/modules", os.uname().release, "modules.dep").read_text()
    return False


def _controllers() -> dict[str, bool] | Unknown:
    found: dict[str, bool] = {}
    try:
        for mount in psutil.disk_partitions(all=True):
            names = options = mount.opts.split(",")
            if mount.fstype == "cgroup2":
                names = Path(mount.mountpoint, "cgroup.controllers").read_text().split()
            elif mount.fstype != "cgroup":
                continue
            for name in names:
                found[name] = found.get(name, False) or "rw" in options
    except OSError as error:
        return Unknown(f"cannot read the cgroup mounts: {error}", "Run as root.")
    return found
