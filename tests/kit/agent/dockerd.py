"""A private dockerd in its own namespaces, with an image that needs no registry.

    with PrivateDockerd(directory) as dockerd:
        dockerd.client.containers()

A holder process owns its network, mounts and /run, so the host's firewall, mounts and dockerd are
untouched, and leftovers disappear with the holder. All container cgroups are below `dockerd.group`.
"""

from __future__ import annotations

import contextlib
import io
import os
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, Self

from agent.containers.docker.cgroups import hierarchies
from agent.containers.docker.settings import API_VERSION
from agent.containers.docker.transport import new_client
from tests.kit.waiting import LIMIT_S, gone, until

IMAGE: Final = "tiny:1"
NEEDS: Final = ("root", "dockerd", "containerd", "runc", "unshare", "nsenter", "ip", "busybox")
_APPLETS: Final = (
    *("sh", "sleep", "echo", "cat", "kill", "ls", "id", "env", "head", "dd", "true", "false"),
    *("wget", "nc", "seq", "hostname", "grep", "touch", "stat", "tr", "ps", "yes", "tail"),
    *("mkdir", "chown", "date", "test", "basename"),
)
# dockerd and containerd write to these paths regardless of their flags. The contents of /opt stay
# visible.
_HOLDER: Final = """
set -e
ip link set lo up
mount -t tmpfs tmpfs /run
if [ -d /etc/docker ]; then mount -t tmpfs tmpfs /etc/docker; fi
if [ -d /opt ]; then
    mkdir /run/opt
    mount --rbind /opt /run/opt
    mount -t tmpfs tmpfs /opt
    for each in /run/opt/*/; do
        name=$(basename "$each")
        if [ "$name" != containerd ] && [ "$name" != '*' ]; then
            mkdir "/opt/$name"
            mount --rbind "$each" "/opt/$name"
        fi
    done
fi
echo ready
exec cat
"""


class PrivateDockerd:
    """A dockerd that can be killed and started again in the same namespaces."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        directory.mkdir(exist_ok=True)
        self.socket = directory / "docker.sock"
        self.log = directory / "dockerd.log"
        self.group = f"mesos_py_test_{os.getpid()}_{id(self) % 100_000}"
        self._holder: subprocess.Popen[bytes] | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._client: Any = None

    def __enter__(self) -> Self:
        try:
            self._hold()
            self.start()
            self._import_image()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    @property
    def client(self) -> Any:
        """The Docker SDK's APIClient."""
        if self._client is None:
            # dockerd inherits this variable, which raises its minimum version.
            version = os.environ.get("DOCKER_MIN_API_VERSION", API_VERSION)
            self._client = new_client(str(self.socket), version, 30)
            # An idle connection would look like a descriptor leak in the test.
            self._client.headers["Connection"] = "close"
        return self._client

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags that make an agent use this dockerd."""
        return (
            *("--containerizers", "posix,docker", "--docker-socket", str(self.socket)),
            *("--docker-cgroup-root", f"{self.group}/agents"),
        )

    # ---- Lifecycle -------------------------------------------------------------------

    def start(self, *options: str) -> None:
        assert self._holder is not None
        argv = ["nsenter", f"--target={self._holder.pid}", "--net", "--mount", "--", "dockerd"]
        argv += [f"--host=unix://{self.socket}", f"--data-root={self.directory}/data"]
        argv += [f"--exec-root={self.directory}/exec", f"--pidfile={self.directory}/pid"]
        argv += ["--iptables=false", "--ip6tables=false", "--ip-masq=false", "--log-level=warn"]
        argv += ["--exec-opt=native.cgroupdriver=cgroupfs", f"--cgroup-parent=/{self.group}/other"]
        # A killed dockerd leaves its pid file behind.
        (self.directory / "pid").unlink(missing_ok=True)
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                [*argv, *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd="/"
            )
        until(self._answers)

    def _answers(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, self.log.read_text()
        with socket.socket(socket.AF_UNIX) as tried:
            if tried.connect_ex(str(self.socket)) != 0:
                return False
        return bool(self.client.ping())

    def kill(self) -> None:
        """Send SIGKILL. Its containerd exits too, but the containers keep running."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()
        note = self.directory / "exec/containerd/containerd.pid"
        with contextlib.suppress(FileNotFoundError):
            containerd = int(note.read_text())
            until(lambda: gone(containerd))
            # dockerd would mistake an unreaped zombie for a running containerd.
            note.unlink()

    def stop(self) -> None:
        """Send SIGTERM and wait for the exit."""
        assert self._process is not None
        self._process.terminate()
        self._process.wait(LIMIT_S)

    def pause(self) -> None:
        os.kill(self.pid, signal.SIGSTOP)

    def resume(self) -> None:
        os.kill(self.pid, signal.SIGCONT)

    def close(self) -> None:
        """Stop dockerd and remove its containers, namespaces, cgroups and data."""
        if self._process is not None and self._process.poll() is None:
            self.resume()
            with contextlib.suppress(Exception):
                self.remove_all()
            self._process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(20)
            if self._process.poll() is None:
                self.kill()
        if self._client is not None:
            self._client.close()
        if self._holder is not None:
            self._end_namespaces(self._holder)
        self._remove_groups()
        shutil.rmtree(self.directory / "data", ignore_errors=True)
        shutil.rmtree(self.directory / "exec", ignore_errors=True)

    def _hold(self) -> None:
        argv = ["unshare", "--net", "--mount", "--propagation=private", "sh", "-c", _HOLDER]
        self._holder = subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd="/"
        )
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline() == b"ready\n"

    def _end_namespaces(self, holder: subprocess.Popen[bytes]) -> None:
        """Kill the remaining processes, such as containerd and its shims, and then the holder."""
        mine = _namespace(holder.pid)
        # A dead holder has no namespace, and "" would match every unreadable process.
        candidates = _processes() if mine not in ("", _namespace(os.getpid())) else []
        left = [pid for pid in candidates if pid != holder.pid and _namespace(pid) == mine]
        left += [pid for group in self.groups() for pid in _members(group)]
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        until(lambda: all(map(gone, left)))
        for stream in (holder.stdin, holder.stdout):
            if stream is not None:
                stream.close()
        holder.kill()
        holder.wait()

    # ---- Containers ------------------------------------------------------------------

    def remove_all(self) -> None:
        for row in self.client.containers(all=True):
            self.client.remove_container(row["Id"], v=True, force=True)

    def ids(self, **labels: str) -> list[str]:
        """Return the Docker IDs of the containers with these labels, such as agent_id="A1"."""
        wanted = [f"mesos_py.{key}={value}" for key, value in labels.items()]
        rows = self.client.containers(all=True, filters={"label": wanted})
        return [row["Id"] for row in rows]

    def inspect(self, **labels: str) -> dict[str, Any]:
        """Inspect the only container with these labels."""
        (docker_id,) = self.ids(**labels)
        found: dict[str, Any] = self.client.inspect_container(docker_id)
        return found

    def command_lines(self, docker_id: str) -> dict[str, int]:
        """Return the pids of a container's processes by command line."""
        groups = [group for group in self.groups() if group.name == docker_id]
        found = {}
        for pid in {pid for group in groups for pid in _members(group)}:
            with contextlib.suppress(OSError):
                args = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
                found[" ".join(args).strip()] = pid
        return found

    def kill_process(self, docker_id: str, args: str) -> None:
        """Send SIGKILL to the container's only process whose command line contains `words`."""
        lines = self.command_lines(docker_id)
        # The init process has the same arguments.
        (found,) = (pid for line, pid in lines.items() if args in line and "init" not in line)
        os.kill(found, signal.SIGKILL)

    def run_foreign_container(self, labels: dict[str, str], name: str | None = None) -> str:
        """Start a sleeping container that no agent launched, and return its Docker ID."""
        created = self.client.create_container(
            IMAGE,
            ["sleep", "1000"],
            labels=labels,
            name=name,
            host_config=self.client.create_host_config(network_mode="none", init=True),
        )
        self.client.start(created["Id"])
        return str(created["Id"])

    def running(self, docker_id: str) -> bool:
        return bool(self.client.inspect_container(docker_id)["State"]["Running"])

    def inside(self, *argv: str) -> str:
        """Run busybox in dockerd's network namespace and return its output."""
        assert self._holder is not None
        where = ["nsenter", f"--target={self._holder.pid}", "--net", "--", "busybox"]
        ended = subprocess.run([*where, *argv], stdin=subprocess.DEVNULL, capture_output=True)
        return ended.stdout.decode(errors="replace")

    @contextlib.contextmanager
    def network(self) -> Iterator[int]:
        """Open dockerd's network namespace, which containers with host networking share."""
        assert self._holder is not None
        namespace = os.open(f"/proc/{self._holder.pid}/ns/net", os.O_RDONLY)
        try:
            yield namespace
        finally:
            os.close(namespace)

    @contextlib.contextmanager
    def registry(self, mode: str) -> Iterator[str]:
        """Run image_registry.py and yield its address as dockerd sees it."""
        assert self._holder is not None
        root = self.directory / "root.tar"
        root.write_bytes(busybox_root())
        argv = ["nsenter", f"--target={self._holder.pid}", "--net", "--", sys.executable]
        argv += [str(Path(__file__).with_name("image_registry.py")), mode, str(root)]
        with subprocess.Popen(argv, stdout=subprocess.PIPE, cwd="/") as process:
            assert process.stdout is not None
            yield f"127.0.0.1:{int(process.stdout.readline())}"
            process.kill()

    def _import_image(self) -> None:
        self.client.import_image_from_data(busybox_root(), repository="tiny", tag="1")

    # ---- Cgroups ---------------------------------------------------------------------

    def groups(self) -> list[Path]:
        """Return the cgroups below `self.group`, innermost first."""
        found = []
        for hierarchy in hierarchies(Path("/proc/self/mountinfo").read_text()):
            for directory, _, _ in os.walk(hierarchy / self.group, topdown=False):
                found.append(Path(directory))
        return found

    def _remove_groups(self) -> None:
        until_s = time.monotonic() + LIMIT_S
        while groups := self.groups():
            assert time.monotonic() < until_s, f"cgroups left: {groups}"
            for group in groups:
                with contextlib.suppress(OSError):
                    group.rmdir()


def add_busybox(archive: tarfile.TarFile) -> None:
    """Add a root file system with busybox and mount points for the host's programs."""
    for name in ("bin", "tmp", "proc", "sys", "dev", "etc", "usr", "root"):
        entry = tarfile.TarInfo(name)
        entry.type, entry.mode = tarfile.DIRTYPE, 0o755
        archive.addfile(entry)
    busybox = shutil.which("busybox")
    assert busybox is not None
    archive.add(os.path.realpath(busybox), "bin/busybox")
    links = {f"bin/{name}": "busybox" for name in _APPLETS}
    links |= {"lib": "usr/lib", "lib64": "usr/lib64"}
    for name, target in links.items():
        entry = tarfile.TarInfo(name)
        entry.type, entry.linkname = tarfile.SYMTYPE, target
        archive.addfile(entry)


def busybox_root() -> bytes:
    """Return the tar archive from which IMAGE is imported."""
    created = io.BytesIO()
    with tarfile.open(fileobj=created, mode="w") as archive:
        add_busybox(archive)
    return created.getvalue()


def _processes() -> list[int]:
    return [int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()]


def _namespace(pid: int) -> str:
    try:
        return str(Path(f"/proc/{pid}/ns/mnt").readlink())
    except OSError:
        return ""


def _members(group: Path) -> list[int]:
    try:
        return [int(pid) for pid in (group / "cgroup.procs").read_text().split()]
    except OSError:
        return []
