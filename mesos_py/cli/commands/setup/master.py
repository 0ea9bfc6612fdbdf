"""`setup master`."""

from __future__ import annotations

import contextlib
import functools
import socket
import ssl
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click
import psutil

from mesos_py.base.address import Address
from mesos_py.cli.commands.setup import own_name
from mesos_py.cli.commands.setup.daemon import HTTP_PORT, Daemon, listen_ip, new_key
from mesos_py.cli.commands.setup.host import Host, pass_host, require_visible
from mesos_py.cli.commands.setup.options import daemon_options, read_token, refuse_with_undo
from mesos_py.cli.commands.setup.service import unit_path
from mesos_py.cli.commands.setup.zookeeper import ZooKeeper, client_url, probe
from mesos_py.config.flags import print_warning
from mesos_py.election.zookeeper.members import State
from mesos_py.errors import Conflict, InvalidValue, Refused
from mesos_py.http import blocking
from mesos_py.security.directory.configs import is_loopback
from mesos_py.security.identity import CA_FILE, CERT_FILE, KEY_FILE, Identity
from mesos_py.security.identity_files import ISSUER_FILE
from mesos_py.security.joining.token import JoinToken, parse_token
from mesos_py.security.tls import certificates

ACCOUNT: Final = "mesos-py"
# The master's join token stays on the host, so that a later `setup master` can check and repair
# every file.
_TOKEN_FILE: Final = "join.token"
# The address that `setup` last detected. Any other advertise-ip is the operator's choice.
_DETECTED_FILE: Final = "detected-ip"
_MANAGED: Final = (
    *("zk", "issuer-file", "issuer-masters", "issuer-aliases", "tls-cert-file"),
    *("port", "http-port", "work-dir"),
)
# The flags that a new master must not copy from another master.
OWN_FLAGS: Final = (*_MANAGED, "security-dir", "hostname", "ip", "advertise-ip", "reset-policy")


@click.command("master", short_help="Install and start a master on this host.")
@daemon_options
@click.option(
    "--zookeeper",
    "zookeeper_home",
    metavar="DIR",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="An unpacked Apache ZooKeeper, 3.9.4 or newer. Required once with several masters.",
)
@pass_host
def command(
    host: Host,
    *,
    join: str | None,
    assignments: tuple[str, ...],
    wait_s: float,
    dry_run: bool,
    undo: bool,
    zookeeper_home: Path | None,
) -> None:
    """Install a master, and with several masters its ZooKeeper server, as systemd services.

    \b
    Examples:
      mesos-py setup master --join m1.token --zookeeper /opt/zookeeper

    Running it again needs no token. The command then applies --set, follows a change of the host's
    address, repairs the files, and restarts only a service whose files changed.
    """
    if undo:
        refuse_with_undo(join=join, set=assignments, zookeeper=zookeeper_home)
    given = read_token(join, "master")
    with host.changing(dry_run=dry_run):
        master, zookeeper = Daemon(host, "master", ACCOUNT), ZooKeeper(host)
        if undo:
            master.stop()
            master.uninstall()
            zookeeper.uninstall()
            return
        token = _choose_token(master, given)
        old_ip = master.settings.get("advertise-ip")
        _configure(master, token, assignments)
        own_name.refresh(host, token.master)
        detected_ip = _update_ip(master, token.master, old_ip)
        if token.zookeeper_ca:
            zookeeper.install(token, zookeeper_home)
        elif zookeeper_home is not None:
            raise InvalidValue("--zookeeper", str(zookeeper_home), "is not used by a single master")
        _install(master, token)
        host.write(master.directory / _DETECTED_FILE, detected_ip.encode(), "root")
        if token.zookeeper_ca:
            zookeeper.require_survivors(token, master.directory / "zookeeper")
            if master.settings["advertise-ip"] != old_ip:
                # ZooKeeper would keep its dead election connections from the old address.
                zookeeper.request_restart()
            zookeeper.start()
        master.start()
        if not dry_run:
            with master.verifying():
                _verify(master, zookeeper, token, wait_s)


def _choose_token(master: Daemon, given: JoinToken | None) -> JoinToken:
    """Return the given join token if this host may use it. Defaults to the stored token."""
    path, stored = master.directory / _TOKEN_FILE, None
    with contextlib.suppress(InvalidValue):
        stored = parse_token(master.host.read(path).decode(errors="replace"), str(path))
    if given is None or given == stored:
        if stored is None:
            raise InvalidValue("--join", "", "is required, because this host has no master's token")
        return stored
    renew = f"write a new token with `mesos-py setup token DIR --master {given.master}`"
    if time.time() > given.expires_s:
        raise Refused(f"the join token expired on {given.expiry}; {renew}")
    master.require_same_cluster(given.ca)
    if stored is not None and stored.master != given.master:
        raise Conflict(
            f"this host is the master {stored.master}, but the token is for {given.master}"
        )
    if stored is not None and given.created_s < stored.created_s:
        raise Conflict(f"this master was set up with a more recent token; omit --join, or {renew}")
    return given


def _configure(master: Daemon, token: JoinToken, assignments: Sequence[str]) -> None:
    defaults = {"ip": listen_ip(token.master), "backup-dir": str(master.work_dir / "backups")}
    master.configure(defaults, assignments, _MANAGED)
    master.settings |= {
        "hostname": token.master,
        "issuer-file": str(master.directory / ISSUER_FILE),
        "issuer-masters": list(token.master_ids),
        # The master signs its own certificate, and may write only to its work directory.
        "tls-cert-file": str(master.work_dir / CERT_FILE),
    }
    master.settings.pop("issuer-aliases", None)
    if token.aliases:
        master.settings["issuer-aliases"] = list(token.aliases)
    if token.zookeeper_ca:
        master.settings["zk"] = f"file://{master.directory / 'zk-url'}"
    master.check()
    if (backups := _outside_backups(master)) is not None:
        require_visible("backup-dir", Path(unit_path("backup-dir", backups)))


def _update_ip(master: Daemon, name: str, old_ip: str | None) -> str:
    """Detect, set and return advertise-ip, or return "" if the operator chose the address."""
    ip, record = master.settings.get("advertise-ip"), master.directory / _DETECTED_FILE
    if ip in (None, master.host.read(record).decode(errors="replace")):
        master.settings["advertise-ip"] = detected = _own_ip(name)
        return detected
    with contextlib.suppress(InvalidValue):
        detected = _own_ip(name)
        # Without a record, an address that equals the detected one counts as detected.
        if ip == old_ip == detected and not record.exists():
            return detected
        own = {each.address for device in psutil.net_if_addrs().values() for each in device}
        if ip == old_ip and ip not in (detected, *own):
            print_warning(
                f"advertise-ip is {ip}, but this host is {detected}; unless the host is behind "
                "NAT, run `mesos-py setup master --set advertise-ip=`"
            )
    return ""


def _outside_backups(master: Daemon) -> Path | None:
    """Return the directory of the backups, unless it is inside the work directory."""
    backups = Path(master.work_dir, master.settings["backup-dir"]).resolve()
    return None if backups.is_relative_to(master.work_dir.resolve()) else backups


def _own_ip(name: str) -> str:
    """Return this host's address. Raises InvalidValue if the name belongs to another host."""
    try:
        found = sorted(socket.getaddrinfo(name, None, type=socket.SOCK_STREAM))
    except OSError as error:
        raise InvalidValue("master", name, f"does not resolve here: {error.strerror}") from None
    resolved = [str(each[4][0]) for each in found]
    entries = [each for device in psutil.net_if_addrs().values() for each in device]
    own = [each.address for each in entries if not is_loopback(each.address)]
    if matching := [each for each in resolved if each in own]:
        return matching[0]
    if not any(map(is_loopback, resolved)):
        reason = (
            f"is {resolved[0]}, which is not an address of this host; use this host's own token, "
            f"or behind NAT, add --set advertise-ip={resolved[0]}"
        )
        raise InvalidValue("master", name, reason)
    # The name resolves to loopback here, as on Debian, which maps the host name to 127.0.1.1. Peers
    # connect by name, so any address of this host can be advertised.
    ipv4 = (e.address for e in entries if e.family == socket.AF_INET and e.address in own)
    return resolved[0] if is_loopback(name) else next(ipv4, resolved[0])


def _install(master: Daemon, token: JoinToken) -> None:
    host, directory = master.host, master.directory
    master.install(writable=_outside_backups(master))
    host.write(directory / _TOKEN_FILE, f"{token.encode()}\n".encode(), "root")
    master.write(directory / CA_FILE, token.ca.encode())
    has_same_issuer = host.read(directory / ISSUER_FILE) == token.credential.encode()
    master.write(directory / KEY_FILE, master.own_key() if has_same_issuer else new_key())
    master.write(directory / ISSUER_FILE, token.credential.encode())
    master.write_policy(token.policy)
    if token.zookeeper_ca:
        identity, pem = directory / "zookeeper", token.zookeeper_credential.encode()
        pair = certificates.parse_pair("the token", pem, pem)
        host.make_directory(identity, ACCOUNT)
        master.write(identity / CA_FILE, token.zookeeper_ca.encode())
        master.write(identity / KEY_FILE, pair.key_pem)
        master.write(identity / CERT_FILE, certificates.pem_of(pair.certificate))
        master.write(directory / "zk-url", f"{client_url(token, identity)}\n".encode())


def _verify(master: Daemon, zookeeper: ZooKeeper, token: JoinToken, wait_s: float) -> None:
    context, name = Identity(ca_file=master.directory / CA_FILE).ssl_context(), token.master
    master.wait_until(lambda: _redirect_status(name, context), "answer over TLS", wait_s)
    if token.zookeeper_ca:
        servers = functools.partial(probe, token, master.directory / "zookeeper")
        down = (State.UNREACHABLE, State.TLS_FAILED)
        zookeeper.wait_until(lambda: servers()[name].state not in down, "open its port", wait_s)
        absent = [other for other, server in servers().items() if server.state in down]
        if 2 * len(absent) > len(token.master_ids):
            click.echo(
                f"The master {name} is running, and waits for a majority of the masters. Set up "
                f"{' and '.join(absent)}, or if they run, open their ports 2281, 2888 and 3888."
            )
            return
        goal = "join its ensemble over ports 2888 and 3888"
        zookeeper.wait_until(lambda: servers()[name].serves, goal, wait_s)
    master.wait_until(lambda: _redirect_status(name, context) == 307, "find a leader", wait_s)
    click.echo(f"The master {name} is running, and the cluster has a leader.")


def _redirect_status(name: str, context: ssl.SSLContext | None) -> int | None:
    """Ask a master for the leader. Return the HTTP status, or None without an answer."""
    connection = blocking.connection_to(Address(name, HTTP_PORT), 5, context)
    with contextlib.suppress(*blocking.FAILURES):
        return blocking.request(connection, "GET", "/redirect").status
    return None
