"""The `mesos-py login` and `logout` commands."""

from __future__ import annotations

import os
import shutil
import sys

import click

from mesos_py.base.address import parse_address
from mesos_py.base.master_address import MASTER_VARIABLE
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.config.flags import print_warning
from mesos_py.errors import InvalidValue, MasterUnreachable, MesosPyError
from mesos_py.security.logins import client, lookup
from mesos_py.security.logins.store import State, StoredLogin


@click.command(short_help=SUMMARIES["login"])
@click.argument("destination", metavar="[[USER@]HOST]", required=False)
@click.option(
    "--master",
    metavar="HOST:PORT[,...]",
    help="Reach the masters at this address, such as an SSH tunnel.  [default: their own names]",
)
@click.option("--stdio", is_flag=True, hidden=True)
def login(destination: str | None, master: str | None, *, stdio: bool) -> None:
    """Get a short-lived certificate for your Unix account on the login host HOST.

    \b
    Examples:
      mesos-py login ann@gpu1  # on a laptop
      mesos-py login           # renew now

    The command runs your own ssh, so HOST may be an alias from ~/.ssh/config. The private key stays
    on this machine. Later commands renew the certificate in the same way, unless ssh would prompt.
    On a login host, and inside your shells and tasks, commands log in automatically.
    """
    path = lookup.socket_of(os.environ)
    if stdio:
        key = sys.stdin.buffer.read(client.MAX_KEY_BYTES + 1)
        click.echo(client.ask_socket(path, key), nl=False)
        return
    state = StoredLogin(lookup.directory_of(os.environ, over_ssh=True), path).state()
    if destination is not None:
        if len(destination.split()) != 1 or destination[0] == "-" or not destination.isprintable():
            raise InvalidValue("HOST", destination, "must be [USER@]HOST; see `man ssh_config`")
        state = State(destination)
    if master is not None:
        addresses = (parse_address(each, "--master") for each in master.split(","))
        state = state._replace(master=",".join(map(str, addresses)))
    stored = StoredLogin(lookup.directory_of(os.environ, over_ssh=bool(state.ssh)), path)
    stored.log_in(state, may_prompt=True)
    _verify(stored)
    for name in filter(os.environ.get, sorted({*lookup.CREDENTIAL_VARIABLES, MASTER_VARIABLE})):
        print_warning(f"{name} is set, and takes precedence over this login")


def _verify(stored: StoredLogin) -> None:
    from mesos_py.operator import OperatorClient
    from mesos_py.security.identity import Identity

    identity = Identity.from_directory(stored.directory)
    defaults = identity.defaults
    try:
        with OperatorClient(defaults.master, identity=identity) as operator:
            operator.version()
    except MasterUnreachable as error:
        raise MasterUnreachable(
            f"you have a certificate, but this machine cannot use it: {error.message}. Make the "
            "master's name resolve and open its port, or forward the port with `ssh -L` and pass "
            "--master localhost:PORT"
        ) from None
    text = f"Logged in to {defaults.master} as {defaults.user}, with the role {defaults.role}."
    click.echo(printable(text))


@click.command(short_help=SUMMARIES["logout"])
def logout() -> None:
    """Delete the key and the certificate of your login. Your work keeps running.

    \b
    Examples:
      mesos-py logout

    On a login host or inside a task, the next command logs in again with a new key.
    """
    places = (lookup.directory_of(os.environ, over_ssh=each) for each in (True, False))
    found = [each for each in places if each.exists()]
    for each in found:
        try:
            shutil.rmtree(each)
        except OSError as error:
            raise MesosPyError(f"cannot remove {each}: {error}") from None
    click.echo("Logged out." if found else "You were not logged in.")
