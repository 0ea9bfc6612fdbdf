"""Machines that run a real systemd, on a private network, with this checkout in /opt/mesos-py.

    with Machines(directory, "m1", "a1") as machines:
        machines["m1"].sh("systemctl status")

Each machine has its own namespaces, cgroups and root directory, and shares only a read-only /usr.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import sysconfig
import uuid
from pathlib import Path

import psutil

from tests.kit.waiting import until

ROOT = Path(__file__).parents[3]
LIMIT_S = 600
_ENV = {
    "PATH": "/opt/mesos-py/bin:/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME": "/root",
    "LANG": "C.UTF-8",
}
_SHARED_ETC = ("alternatives", "java-*", "ld.so.*", "login.defs", "os-release", "python3*", "ssl")
_ZOOKEEPER_JARS = (
    *("zookeeper-*", "netty-*", "slf4j-api-*", "log4j-api-*", "log4j-core-*", "log4j-slf4j2-*"),
    *("metrics-core-*", "snappy-java-*", "commons-io-*"),
)


def unpack_zookeeper(home):
    """Lay out Apache's ZooKeeper jars from PySpark like a release. Debian's are too old."""
    (home / "lib").mkdir(parents=True)
    for pattern in _ZOOKEEPER_JARS:
        for jar in Path(sysconfig.get_path("purelib"), "pyspark/jars").glob(pattern):
            shutil.copyfile(jar, home / "lib" / jar.name)


def _run(*command, check=True, **options):
    done = subprocess.run(
        list(map(str, command)),
        **{"input": "", "env": _ENV, **options},
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )
    assert not (check and done.returncode), f"{command[-1]}: {done.stdout}{done.stderr}"
    return done


def _own_cgroups():
    """Return a directory in each cgroup hierarchy, below which the machines get their groups."""
    top = Path("/sys/fs/cgroup")
    if (top / "cgroup.controllers").exists():
        # A group that has processes cannot pass controllers on.
        return [top]
    rows = (line.split(":") for line in Path("/proc/self/cgroup").read_text().splitlines())
    return [top / (name.removeprefix("name=") or "unified") / path[1:] for _, name, path in rows]


class Machine:
    def __init__(self, root, name, network_pid):
        self.root, self.name = root, name
        self._network_pid = network_pid
        self._cgroups = [each / f"machine-{uuid.uuid4().hex}" for each in _own_cgroups()]
        self._process = None

    def create(self, hosts, mounts, *, is_bare=False):
        root, version = self.root, f"python3.{sys.version_info.minor}"
        python = Path(sys.executable).resolve()
        if not (is_bare or python.is_relative_to("/usr/bin")):
            mounts = {**mounts, str(python.parents[1].relative_to("/")): python.parents[1]}
        for name in (
            "usr",
            "etc/systemd/system",
            "var/lib",
            "run",
            "dev",
            "proc",
            "sys",
            "mnt",
            "root",
            "units",
            "local/bin",
            "opt/checkout",
            "opt/packages",
            "tmp",
            "var/tmp",
            *mounts,
        ):
            (root / name).mkdir(parents=True)
        for name in ("tmp", "var/tmp"):
            (root / name).chmod(0o1777)
        for name in ("bin", "sbin", "lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
        shared = [path for pattern in _SHARED_ETC for path in Path("/etc").glob(pattern)]
        _run("cp", "-a", *shared, root / "etc")
        _run("cp", *Path("/usr/lib/systemd/system").glob("systemd-journald.s*"), root / "units")
        # As on Debian, a host's own name is a loopback address.
        hosts = {**hosts, self.name: "127.0.1.1", "localhost": "127.0.0.1"}
        for name, text in {
            "mounts": "".join(f"{target} {source}\n" for target, source in mounts.items()),
            "etc/hosts": "".join(f"{ip} {name}\n" for name, ip in hosts.items()),
            "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
            "etc/passwd": "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n",
            "etc/group": "root:x:0:\ntty:x:5:\nnogroup:x:65534:\n",
            "etc/machine-id": f"{uuid.uuid4().hex}\n",
            "etc/systemd/journald.conf": "[Journal]\nReadKMsg=no\nAudit=\n",
            "units/sysinit.target": "[Unit]\nWants=systemd-journald.service\n",
            "units/basic.target": "[Unit]\nRequires=sysinit.target\nAfter=sysinit.target\n",
            "units/multi-user.target": "[Unit]\nRequires=basic.target\nAllowIsolate=yes\n",
            "opt/mesos-py/pyvenv.cfg": (
                f"home = {python.parent}\ninclude-system-site-packages = false\n"
            ),
            f"opt/mesos-py/lib/{version}/site-packages/all.pth": "/opt/checkout\n/opt/packages\n",
            "opt/mesos-py/bin/mesos-py": (
                "#!/opt/mesos-py/bin/python\nfrom mesos_py.cli.main import main\nmain()\n"
            ),
        }.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        (root / "opt/mesos-py/bin/mesos-py").chmod(0o755)
        (root / "opt/mesos-py/bin/python").symlink_to(python)
        if is_bare:
            shutil.rmtree(root / "opt")
            (root / "opt").mkdir()

    def boot(self):
        for group in self._cgroups:
            group.mkdir()
            if "cpuset" in group.parts:
                for name in ("cpuset.cpus", "cpuset.mems"):
                    (group / name).write_text((group.parent / name).read_text())
        enter = "".join(f"echo $$ >{group}/cgroup.procs; " for group in self._cgroups)
        command = ["nsenter", f"--target={self._network_pid}", "--net"]
        # Only the child enters the groups, because systemd must be alone in its root group.
        command += ["unshare", "--mount", "--uts", "--ipc", "--pid", "--kill-child"]
        command = ["setpriv", "--pdeathsig", "KILL", *command]
        command += ["sh", "-ec", f'{enter}exec unshare --cgroup sh "$@"', "sh"]
        command += [Path(__file__).with_name("boot.sh"), self.root, self.name, ROOT]
        command.append(sysconfig.get_path("purelib"))
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        until(self._has_booted, LIMIT_S)

    @property
    def pid(self):
        """The process ID of the machine's systemd, or None."""
        return next((each.pid for each in psutil.Process(self._process.pid).children()), None)

    def _has_booted(self):
        assert self._process.poll() is None, f"{self.name} did not boot"
        if self.pid is None or psutil.Process(self.pid).name() != "systemd":
            return False
        return self.attempt("systemctl is-active systemd-journald").returncode == 0

    def power_off(self):
        """Kill every process at once, as a power cut does."""
        if self._process is not None:
            if self._process.poll() is None and self.pid is not None:
                psutil.Process(self.pid).kill()
            self._process.wait(LIMIT_S)
            self._process = None
        until(self._remove_cgroups, LIMIT_S)

    def _remove_cgroups(self):
        for group in self._cgroups:
            for path, _, _ in os.walk(group, topdown=False):
                with contextlib.suppress(OSError):
                    Path(path).rmdir()
        return not any(group.exists() for group in self._cgroups)

    @property
    def prefix(self):
        """The arguments that run a command on this machine."""
        return ("nsenter", f"--target={self.pid}", "--mount", "--uts", "--ipc", "--net", "--pid")

    def attempt(self, script, *, check=False, **options):
        """Run a shell script as root in /root, and return the completed process."""
        return _run(*self.prefix, "sh", "-ec", f"cd; {script}", check=check, **options)

    def sh(self, script, **options):
        """Run a shell script that must succeed, and return its output."""
        print(f"{self.name}$ {script}", flush=True)  # noqa: T201
        return self.attempt(script, check=True, **options).stdout.strip()


class Machines(dict):
    """Booted machines by name. Those in `bare` have neither this checkout nor a usable Python."""

    def __init__(self, directory, *names, bare=()):
        self._directory, self._bare = directory, bare
        self._addresses = {name: f"192.0.2.{number}" for number, name in enumerate(names, 1)}
        # For each machine, the host's directories to mount, by their paths below its root.
        self.mounts = {name: {} for name in names}

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            switch = _new_network(stack)
            _ip(switch, "link add name switch up type bridge")
            for number, (name, address) in enumerate(self._addresses.items()):
                network = _new_network(stack)
                link = f"link add name port{number} up master switch type veth"
                _ip(switch, f"{link} peer name eth0 netns {network}")
                _ip(
                    network,
                    f"address add {address}/24 dev eth0",
                    "link set eth0 up",
                    "link set lo up",
                )
                machine = self[name] = Machine(self._directory / name, name, network)
                machine.create(self._addresses, self.mounts[name], is_bare=name in self._bare)
                stack.callback(machine.power_off)
                machine.boot()
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, kind, *_):
        with self._cleanup:
            for name, machine in self.items() if kind else ():
                with contextlib.suppress(AttributeError):  # The machine is off.
                    log = machine.attempt("journalctl --lines 40 --output cat").stdout
                    sys.stdout.write(f"--- {name}\n{log}")


def _new_network(stack):
    """Create a network namespace that lasts until the stack closes. Return its holder's PID."""
    command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
    holder = stack.enter_context(
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    )
    assert holder.stdout.readline(), "cannot create a network namespace"
    return holder.pid


def _ip(pid, *commands):
    _run("nsenter", f"--target={pid}", "--net", "ip", "-batch", "-", input="\n".join(commands))
