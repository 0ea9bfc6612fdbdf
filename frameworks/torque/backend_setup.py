"""Creation of the batch backend, with its port choices persisted in the state directory."""

from __future__ import annotations

import getpass
import json
import re
import shlex
import socket
from pathlib import Path
from typing import Final

from frameworks.torque.backend import Backend
from frameworks.torque.options import TorqueOptions
from frameworks.torque.pbs.server import Torque
from frameworks.torque.slurm.config import Settings
from frameworks.torque.slurm.server import Slurm
from mesos_py import InvalidValue, MesosPyError
from mesos_py.base.atomic_files import write_atomically
from mesos_py.formats import FORMAT_KEY, pop_format

PORTS_FILE: Final = "chosen.json"


def create_backend(options: TorqueOptions) -> Backend:
    """Create the backend that the options select. Raises InvalidValue."""
    if options.backend == "torque":
        return Torque(options.node_port)
    directory = options.state_dir.absolute()
    _check_text(options, directory)
    port, node_port = _ports(options)
    own_munge = options.munge_socket is None
    settings = Settings(
        cluster="torque",
        hostname=socket.gethostname().partition(".")[0],
        address=options.ip,
        port=port,
        node_port=node_port,
        munge_socket=str(options.munge_socket or directory / "munge.socket"),
        user=options.user or getpass.getuser(),
        directory=str(directory),
        job_mem_mb=options.job_mem_mb,
        # The placeholder node, plus room for every node to overlap with its replacement.
        max_nodes=2 * options.max_nodes + 1,
    )
    return Slurm(settings, own_munge)


def _check_text(options: TorqueOptions, directory: Path) -> None:
    """Refuse values that slurm.conf or scontrol would read as syntax."""
    for name, value in (
        ("--state-dir", str(directory)),
        ("--munge-socket", str(options.munge_socket or "")),
        ("--user", options.user),
    ):
        if not value.isprintable() or any(sign in " #\"'\\,()=|" for sign in value):
            raise InvalidValue(name, value, "must not contain spaces or any of # \" ' \\ , ( ) = |")
    if not re.fullmatch(r"[\w.-]+", options.ip, re.ASCII):
        raise InvalidValue("--ip", options.ip, "must be an IPv4 address or a host name")


def _ports(options: TorqueOptions) -> tuple[int, int]:
    """Return the server and node ports, reusing saved ones because running nodes rely on them."""
    path = options.state_dir / PORTS_FILE
    try:
        saved = json.loads(path.read_text())
        pop_format(path, saved)
        before = int(saved["port"]), int(saved["node_port"])
    except FileNotFoundError:
        before = 0, 0
    except (ValueError, KeyError, TypeError) as error:
        raise MesosPyError(f"{path} is damaged ({error!r}): remove it") from error
    free = _free_ports(options.ip)
    port = options.port or before[0] or free[0]
    node_port = options.node_port or before[1] or free[1]
    if (port, node_port) != before:
        write_atomically(
            path, json.dumps({FORMAT_KEY: 1, "port": port, "node_port": node_port}) + "\n"
        )
    return port, node_port


def _free_ports(ip: str) -> tuple[int, int]:
    """Return two TCP ports that are currently free on `ip`."""
    with socket.socket() as first, socket.socket() as second:
        try:
            first.bind((ip, 0))
            second.bind((ip, 0))
        except OSError as error:
            raise InvalidValue("ip", ip, error.strerror or str(error)) from error
        return first.getsockname()[1], second.getsockname()[1]


def environment_text(backend: Backend) -> str:
    """Return the content of env.sh, which users source to reach the batch server."""
    variables = backend.user_environment().items()
    return "".join(f"export {key}={shlex.quote(value)}\n" for key, value in variables)


def environment_file(state_dir: Path) -> Path:
    return state_dir.absolute() / "env.sh"
