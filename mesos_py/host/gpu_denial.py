"""Deny a host's GPUs to the members of some groups, except in their tasks.

Each GPU's node gets an ACL entry without permissions for each such group, and an entry with
permissions for `TASK_GROUP`, which only tasks have. The kernel allows access if any group does.

An ACL holds however a process was started, whereas a cgroup filter would miss cron jobs, which
run outside the user's slice. The node also keeps its owner and its mode. nvidia-modprobe would
reset those at the start of any CUDA program, but leaves an ACL's entries alone.
"""

from __future__ import annotations

import contextlib
import grp
import json
import os
import pwd
import re
import stat
import subprocess
from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from mesos_py.base.atomic_files import write_atomically
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.host import acls

TASK_GROUP: Final = "mesos-py-gpu"
# Tasks keep this ID after the group is deleted, and send it to file servers, so it must never pass
# to another group. It lies in a range from which neither groupadd nor systemd assigns IDs.
TASK_GID: Final = 61095
RECORD: Final = "gpu-denial.json"
FORMAT: Final = 1
BOOT_FILE: Final = "etc/tmpfiles.d/mesos-py-gpus.conf"
NOTICE_FILE: Final = "etc/profile.d/mesos-py-gpus.sh"
_NO_ACCESS, _READ_WRITE = 0o0, 0o6
# The exit codes of groupadd for a name that exists, and of groupdel for one that does not.
_EXISTS, _ABSENT = 9, 6
_COMMAND_TIMEOUT_S: Final = 60
_HEADER: Final = (
    "# Written by the mesos-py agent. Undo with `mesos-py security admit --allow-gpus`.\n"
)
# Output in a shell that is not interactive would break scp and rsync.
_NOTICE: Final = """\
case $- in *i*)
    if [ -t 1 ] && [ -z "${{MESOS_CONTAINER_ID-}}" ] && [ "$(id -u)" != 0 ]; then
        case " $(id -G) " in
        *" {task_gid} "*) ;;
        {patterns}) echo "This login cannot use the GPUs. Run{where}: mesos-py shell --gpus 1"
        esac
    fi
esac
"""


@dataclass
class _Record:
    """What has been changed on the host.

    Attributes:
        gids: The ID of each denied group, for times at which a directory server does not answer.
        nodes: The ACL entries that were set on each node, with the permissions that they replaced.
    """

    gids: dict[str, int] = field(default_factory=dict)
    nodes: dict[str, dict[str, int | None]] = field(default_factory=dict)


class GpuDenial:
    """The changes of the agent with this work directory.

    The methods block, and raise OSError or MesosPyError. Repeating a failed call completes it.
    """

    def __init__(self, work_dir: Path, root: Path = Path("/")) -> None:
        self._path, self._root = work_dir / RECORD, root

    @property
    def exists(self) -> bool:
        return self._path.exists()

    def create_group(self) -> None:
        """Create the group of tasks. Call this before any task gets `TASK_GID`."""
        with contextlib.suppress(KeyError):
            if (name := grp.getgrgid(TASK_GID).gr_name) != TASK_GROUP:
                raise Conflict(f"the group {name} has the ID {TASK_GID}, which tasks need")
            if self.exists:
                return
        self._save(self._load())
        self._run("groupadd", "--gid", str(TASK_GID), accepted=_EXISTS)

    def apply(
        self,
        groups: Collection[str],
        nodes: Mapping[str, Collection[int]],
        *,
        keep: bool = False,
        login_host: str = "",
    ) -> None:
        """Deny `nodes` to `groups`. Each node maps to user IDs that keep their access to it.

        The name "@ann" stands for the primary group of the account ann. With `keep`, nodes that
        were denied earlier stay denied too. The notice sends people to `login_host`, if any.
        """
        old = self._load()
        gids = {name: gid for name in groups if (gid := _gid(name, old.gids)) is not None}
        shared = {f"group:{gid}": _NO_ACCESS for gid in gids.values()}
        shared[f"group:{TASK_GID}"] = _READ_WRITE
        wanted = {
            path: shared | {name: _READ_WRITE for name in entries if name.startswith("user:")}
            for path, entries in (old.nodes.items() if keep else ())
        }
        for path, uids in nodes.items():
            own = {f"user:{uid}": _READ_WRITE for uid in uids}
            wanted[os.path.realpath(path)] = shared | own
        wanted = {path: entries for path, entries in wanted.items() if Path(path).is_char_device()}
        self._change_nodes(old, gids, wanted)
        self._write(BOOT_FILE, "".join(self._boot_lines(path, shared) for path in sorted(wanted)))
        patterns = "|".join(f'*" {gid} "*' for gid in sorted(set(gids.values())))
        where = f" on {login_host}" if re.fullmatch(r"[\w.:-]+", login_host) else ""
        notice = _NOTICE.format(task_gid=TASK_GID, patterns=patterns, where=where)
        self._write(NOTICE_FILE, notice if wanted and gids else "")

    def remove(self) -> None:
        """Undo every change."""
        if self.exists:
            self._write(BOOT_FILE, "")
            self._write(NOTICE_FILE, "")
            self._change_nodes(self._load(), {}, {})
            self._run("groupdel", accepted=_ABSENT)
            self._path.unlink()

    def _change_nodes(
        self, old: _Record, gids: dict[str, int], wanted: Mapping[str, Mapping[str, int]]
    ) -> None:
        new = _Record(gids)
        for path, entries in wanted.items():
            # An entry that is already as wanted comes from the boot file, and replaced nothing.
            found = {n: p for n, p in acls.named_entries(path).items() if p != entries.get(n)}
            earlier = old.nodes.get(path, {})
            new.nodes[path] = {name: earlier.get(name, found.get(name)) for name in entries}
        both = {p: old.nodes.get(p, {}) | new.nodes.get(p, {}) for p in old.nodes | new.nodes}
        # Record the entries before they are set, so that a crash leaves none that is unknown.
        self._save(_Record(gids, both))
        for path, replaced in both.items():
            with contextlib.suppress(FileNotFoundError):
                acls.edit(path, {**replaced, **wanted.get(path, {})})
        self._save(new)

    def _boot_lines(self, path: str, entries: Mapping[str, int]) -> str:
        """Return the lines with which systemd denies a node before cron and sshd start."""
        if not re.fullmatch(r"[\w/.-]+", path):
            return ""
        listed = ",".join(
            f"{name}:{'rw-' if access else '---'}" for name, access in entries.items()
        )
        lines = f"a+ {path} - - - - {listed}\n"
        if Path(path).parent == self._root / "dev":
            # The driver would create the node too late, when the first program asks for the GPU.
            node = Path(path).stat()
            access = f"{stat.S_IMODE(node.st_mode):04o} {node.st_uid} {node.st_gid}"
            number = f"{os.major(node.st_rdev)}:{os.minor(node.st_rdev)}"
            lines = f"c! {path} {access} - {number}\n{lines}"
        return lines

    def _write(self, name: str, text: str) -> None:
        """Replace a file in /etc, or remove it if `text` is empty."""
        path = self._root / name
        if not text:
            path.unlink(missing_ok=True)
        elif not path.exists() or path.read_text(errors="replace") != _HEADER + text:
            write_atomically(path, _HEADER + text, mode=0o644, durable=True)
            path.chmod(0o644)  # The agent's umask may be stricter.

    def _load(self) -> _Record:
        try:
            content = json.loads(self._path.read_bytes())
            pop_format(self._path, content, FORMAT)
            return _Record(**content)
        except FileNotFoundError:
            return _Record()
        except InvalidValue:
            raise
        except (ValueError, TypeError) as error:
            reason = f"cannot be read ({error}); delete the file"
            raise InvalidValue(RECORD, str(self._path), reason) from None

    def _save(self, record: _Record) -> None:
        if not self.exists or record != self._load():
            text = json.dumps({FORMAT_KEY: FORMAT, **asdict(record)})
            write_atomically(self._path, text, mode=0o600, durable=True)

    def _run(self, program: str, *options: str, accepted: int) -> None:
        prefix = [] if self._root == Path("/") else ["--prefix", str(self._root)]
        try:
            done = subprocess.run(
                [program, *prefix, *options, TASK_GROUP],
                env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                errors="replace",
                timeout=_COMMAND_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise Unavailable(f"{program} did not finish") from None
        if done.returncode not in (0, accepted):
            raise Unavailable(f"{program} failed: {done.stderr.strip()}")


def _gid(name: str, earlier: Mapping[str, int]) -> int | None:
    try:
        return pwd.getpwnam(name[1:]).pw_gid if name.startswith("@") else grp.getgrnam(name).gr_gid
    except KeyError:
        return earlier.get(name)
