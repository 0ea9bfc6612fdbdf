"""A private Debian Slurm with its default scheduling settings. Needs root and tools/isolated.sh."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from tests.kit.waiting import until

NEEDS: Final = ("root", "munged", "slurmctld", "slurmd")
ACCOUNTING_NEEDS: Final = ("slurmdbd", "mariadbd", "mariadb-install-db")
_LIMIT_S: Final = 120.0
_DATABASE_PORT: Final = 3306
_ACCOUNTING_PORT: Final = 6819


@contextmanager
def debian_slurm(
    directory: Path,
    nodes: Sequence[str],
    *,
    cpus: int,
    mem_mb: int,
    accounting: bool,
    settings: Sequence[str] = (),
) -> Iterator[dict[str, str]]:
    """Run Slurm, and yield the variables that its commands need. `settings` extend slurm.conf."""
    # The daemons listen on fixed ports of all addresses, and the database has no password.
    if "test0" not in dict(socket.if_nameindex()).values():
        raise RuntimeError("Slurm must run in a private network; use tools/isolated.sh")
    (directory / "state").mkdir(parents=True)
    lines = [*_configuration(directory, nodes, f"CPUs={cpus} RealMemory={mem_mb}"), *settings]
    if accounting:
        lines += ["AccountingStorageType=accounting_storage/slurmdbd"]
        lines += ["AccountingStorageHost=127.0.0.1", f"AccountingStoragePass={directory}/munge"]
    (directory / "slurm.conf").write_text("\n".join(lines) + "\n")
    # This plug-in does nothing unless another one uses it.
    (directory / "cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")
    with _Daemons(directory) as daemons:
        daemons.start_munge()
        if accounting:
            daemons.start_accounting()
        daemons.start("slurmctld", "-D")
        for name in nodes:
            daemons.start("slurmd", "-D", "-N", name)
        idle = ["idle"] * len(nodes)
        until(lambda: daemons.ask("sinfo", "-hN", "-o", "%T").split() == idle, _LIMIT_S)
        try:
            yield daemons.env
        finally:
            # Jobs would outlive slurmd.
            daemons.ask("scontrol", "update", "PartitionName=batch", "State=DOWN")
            daemons.ask("scancel", "--state=RUNNING")
            until(lambda: not daemons.ask("squeue", "-h", "-t", "R,CG"), _LIMIT_S)


def _configuration(directory: Path, nodes: Sequence[str], size: str) -> list[str]:
    return [
        "ClusterName=reference",
        f"SlurmctldHost={_host()}(127.0.0.1)",
        f"AuthInfo=socket={directory}/munge",
        f"StateSaveLocation={directory}/state",
        f"SlurmctldPidFile={directory}/slurmctld.pid",
        f"SlurmdPidFile={directory}/%n.pid",
        f"SlurmdSpoolDir={directory}/%n",
        "ProctrackType=proctrack/linuxproc",
        "SelectType=select/cons_tres",
        "SelectTypeParameters=CR_Core_Memory",
        "DefMemPerCPU=128",
        "SlurmdParameters=config_overrides",
        "MailProg=/bin/true",
        *(
            f"NodeName={name} NodeHostname={_host()} NodeAddr=127.0.0.1 Port={port} {size}"
            for port, name in enumerate(nodes, 6830)
        ),
        "PartitionName=batch Default=YES Nodes=ALL State=UP",
    ]


class _Daemons(ExitStack):
    """Processes that stop in the reverse order of their start."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory
        self.env = {"PATH": "/usr/sbin:/usr/bin:/bin", "SLURM_CONF": f"{directory}/slurm.conf"}

    def start(self, *argv: str) -> None:
        with (self._directory / f"{argv[0]}.log").open("ab") as log:
            process = subprocess.Popen(
                ["setpriv", "--pdeathsig", "TERM", *argv],
                env=self.env,
                cwd=self._directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self.enter_context(process)
        self.callback(process.terminate)

    def ask(self, *argv: str) -> str:
        return subprocess.run(
            argv, env=self.env, capture_output=True, text=True, check=False
        ).stdout

    def start_munge(self) -> None:
        self._write_private("munge.key", os.urandom(64).hex())
        path = self._directory / "munge"
        files = (f"--{kind}-file={path}.{kind}" for kind in ("key", "pid", "seed"))
        self.start("munged", "--foreground", "--force", f"--socket={path}", *files)
        until(path.exists, _LIMIT_S)

    def start_accounting(self) -> None:
        here = self._directory
        options = "--no-defaults", f"--datadir={here}/db", "--user=root"
        self.ask("mariadb-install-db", *options, "--skip-test-db")
        self.callback(shutil.rmtree, here / "db")
        self.start("mariadbd", *options, f"--socket={here}/db.sock", "--skip-grant-tables")
        until(lambda: _is_listening(_DATABASE_PORT), _LIMIT_S)
        self._write_private(
            "slurmdbd.conf",
            f"AuthInfo=socket={here}/munge\nDbdHost={_host()}\nPidFile={here}/slurmdbd.pid\n"
            "StorageType=accounting_storage/mysql\nStorageHost=127.0.0.1\nStorageUser=root\n",
        )
        self.start("slurmdbd", "-D")
        until(lambda: _is_listening(_ACCOUNTING_PORT), _LIMIT_S)

    def _write_private(self, name: str, text: str) -> None:
        (self._directory / name).touch(0o600)
        (self._directory / name).write_text(text)


def _host() -> str:
    return socket.gethostname().partition(".")[0]


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
