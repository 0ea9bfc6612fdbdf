"""The `mesos-py ssh` commands, which let OpenSSH reach running work by name."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from mesos_py.cli.options import master_option, with_master
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, Refused
from mesos_py.security.logins.lookup import STATE_VARIABLE

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.group(short_help=SUMMARIES["ssh"])
def command() -> None:
    """Let ssh, scp, rsync and editors reach a shell, job or task as the host NAME.mesos.

    \b
    Examples:
      mesos-py ssh setup  # once on each of your machines; then run `ssh NAME.mesos`
    """
    if os.name != "posix":
        raise Refused("mesos-py ssh is not supported on this platform; on Windows, use WSL")


@command.command()
@click.option(
    "--domain",
    default="mesos",
    show_default=True,
    help="Last part of the host names. Choose another for each further cluster or identity.",
)
@click.option("--undo", is_flag=True, help="Remove the configuration and the key.")
@master_option
def setup(master: str | None, domain: str, undo: bool) -> None:
    """Configure OpenSSH for the current master and identity.

    \b
    Examples:
      mesos-py ssh setup               # for `ssh NAME.mesos`
      mesos-py ssh setup --domain lab  # for `ssh NAME.lab`

    The command writes its files to ~/.ssh/mesos-py, and adds one Include line to ~/.ssh/config.
    Run it again if you move mesos-py or your identity.
    """
    from mesos_py.base.address import has_password
    from mesos_py.cli.access.ssh_config import SshFiles
    from mesos_py.operator import OperatorClient
    from mesos_py.scheduler.aio import default_user

    if not re.fullmatch(r"[a-z][a-z0-9-]{0,62}", domain):
        raise InvalidValue("--domain", domain, "must be lower-case letters, digits and '-'")
    if len(domain) == 2 or domain in ("com", "edu", "gov", "local", "net", "org"):
        raise InvalidValue("--domain", domain, "would capture the names of real hosts")
    files = SshFiles(domain)
    if undo:
        files.remove()
        click.echo(f"removed the SSH configuration for *.{domain}")
        return
    if has_password(master or ""):
        raise InvalidValue("--master", "***", "has a password, which `ps` would show; omit it")
    with OperatorClient(master) as client:
        defaults = client.identity.defaults
    # Leave the identity's own master unnamed, so that a new identity can change it.
    variables = _variables("" if master == defaults.master else master or "")
    program = [sys.executable, "-P", "-m", "mesos_py.cli", "ssh", "proxy"]
    proxy = ["env", *variables, *program, "--key", str(files.public_key)]
    files.install(proxy, defaults.user or default_user())
    click.echo(f"wrote {files.own}; connect with `ssh NAME.{domain}`")


def _variables(master: str) -> list[str]:
    """Return the client's settings for `env`, because an editor does not run in this shell."""
    from mesos_py.security.identity import VARIABLES
    from mesos_py.streams import relay

    if os.environ.get("MESOS_PY_TOKEN"):
        text = "MESOS_PY_TOKEN is not stored, so ssh works only where that variable is set"
        click.echo(f"mesos-py ssh: warning: {text}", err=True)
    # Empty values keep another cluster's settings in the caller's environment from applying.
    paths = {name: os.environ.get(name, "") for name in sorted(VARIABLES - {"MESOS_PY_TOKEN"})}
    values = {name: p and str(Path(p).expanduser().absolute()) for name, p in paths.items()}
    values["MESOS_PY_MASTER"] = master
    if place := os.environ.get(STATE_VARIABLE):
        values[STATE_VARIABLE] = place
    if (mode := relay.relay_mode()) != "auto":
        values[relay.VARIABLE] = mode
    return [f"{name}={value}" for name, value in values.items()]


@command.command(hidden=True)
@click.option("--key", type=click.Path(path_type=Path), required=True, help="Public key file.")
@click.argument("login")
@click.argument("host")
@with_master
def proxy(client: OperatorClient, *, key: Path, login: str, host: str) -> int:
    """Connect stdin and stdout to a new sshd in the work that HOST names, as a ProxyCommand."""
    from mesos_py.cli.access.scripts import script
    from mesos_py.cli.commands.tasks.exec import execute
    from mesos_py.cli.instances import task_or_instance

    server = script("environment.sh") + script("sshd.sh")
    return execute(
        client,
        lambda: task_or_instance(client, host.rpartition(".")[0], None, None),
        interactive=True,
        terminal=False,
        user=None,
        env=(),
        workdir=None,
        command=("/bin/sh", "-c", server, "sh", login, key.read_text(), script("login.sh")),
    )
