"""`setup agent`."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Sequence
from typing import Final

import click

from mesos_py.base.address import Address, parse_address
from mesos_py.cli.commands.setup import own_name
from mesos_py.cli.commands.setup.daemon import HTTP_PORT, Daemon, listen_ip, new_key
from mesos_py.cli.commands.setup.host import Host, pass_host
from mesos_py.cli.commands.setup.options import daemon_options, read_token, refuse_with_undo
from mesos_py.config.flags import print_warning
from mesos_py.errors import Conflict, InvalidValue, MasterUnreachable, Refused
from mesos_py.host import task_limits
from mesos_py.host.gpu_denial import GpuDenial
from mesos_py.security import current_masters
from mesos_py.security.current_masters import CurrentMasters
from mesos_py.security.directory import configs
from mesos_py.security.directory.ca import now
from mesos_py.security.directory.names import checked_host
from mesos_py.security.identity import CA_FILE, CERT_FILE, KEY_FILE
from mesos_py.security.identity_files import ISSUER_FILE
from mesos_py.security.joining import client, renewal, requests
from mesos_py.security.joining.token import JoinToken
from mesos_py.security.known_masters import MASTERS_FILE, KnownMasters
from mesos_py.security.logins import lookup
from mesos_py.security.tls import certificates

# The limits that keep one tenant's task from exhausting a shared machine.
DEFAULTS: Final = {
    "isolation": f"{task_limits.ISOLATOR},rlimits,disk,threads",
    "cgroups-pids-limit": task_limits.MIN_PIDS,
    "enforce-container-disk-quota": True,
}
_MANAGED: Final = ("master", "renew-from", "port-file", "recover")
NVIDIA_DEVICES: Final = "gpus=nvidia.com/gpu"
_NOT_FOUND: Final = 127
_RETRY_S: Final = 2.0


@click.command("agent", short_help="Join this host to a cluster as an agent.")
@daemon_options
@click.option(
    "--name",
    metavar="HOST",
    help="Name or IP address by which masters and users reach this host.  [default: the host name]",
)
@click.option(
    "--address",
    metavar="IP",
    help="Address to put in place of 127.0.1.1 in /etc/hosts.  [default: the one towards a master]",
)
@click.option("--force", is_flag=True, help="With --undo, kill the tasks that still run.")
@pass_host
def command(
    host: Host,
    *,
    join: str | None,
    assignments: tuple[str, ...],
    wait_s: float,
    dry_run: bool,
    undo: bool,
    name: str | None,
    address: str | None,
    force: bool,
) -> None:
    """Create a key, get a certificate from the masters, and start the agent under systemd.

    \b
    Examples:
      mesos-py setup agent --join agents.token --set attributes=rack:a

    Running it again needs no token. The command then applies --set, and fetches the current CA and
    list of masters. It restarts the agent only after a change, and tasks keep running.
    """
    if force and not undo:
        raise InvalidValue("--force", "true", "requires --undo")
    if undo:
        refuse_with_undo(join=join, set=assignments, name=name, address=address)
    if address is not None and address not in (*own_name.addresses(), own_name.ALIAS):
        raise InvalidValue("--address", address, "is not an IPv4 address of this host")
    token = read_token(join, "agent")
    with host.changing(dry_run=dry_run):
        agent = Daemon(host, "agent", "root")
        if undo:
            _undo(agent, force=force)
        else:
            _configure(agent, token, name, assignments)
            _install(agent, token, address, wait_s)


def _configure(
    agent: Daemon, token: JoinToken | None, name: str | None, assignments: Sequence[str]
) -> None:
    stored = agent.settings.get("hostname")
    if token is None and not stored:
        raise InvalidValue("--join", "", "is required, because this host has no agent yet")
    # With a join token, default to the host's actual name instead of the stored name. A mismatch
    # reveals a host that was cloned from another agent's disk.
    name = checked_host("--name", name or (socket.gethostname() if token else str(stored)))
    if stored and name != stored:
        raise Conflict(
            f"this host is set up as {stored}, not {name}; pass --name {stored}, or run "
            "`mesos-py setup agent --undo` first"
        )
    pids_limit = task_limits.default_pids_limit(agent.host.root)
    detected = {"ip": listen_ip(name), "cgroups-pids-limit": pids_limit}
    agent.configure({**DEFAULTS, **detected}, assignments, _MANAGED)
    # Numbered GPUs in --resources are the operator's own description of the devices.
    if "devices" not in agent.settings and "gpus" not in str(agent.settings.get("resources")):
        _offer_gpus(agent)
    agent.settings |= {"hostname": name, "port-file": str(agent.host.runtime / "agent.port")}
    if token is not None:
        if configs.is_loopback(name) and not all(map(configs.is_loopback, token.master_ids)):
            raise InvalidValue("--name", name, "cannot be reached from other hosts")
        agent.require_same_cluster(token.ca)
        agent.settings.setdefault("master", configs.master_at(list(token.master_ids)))
    agent.check()


def _offer_gpus(agent: Daemon) -> None:
    query = ("nvidia-smi", "--query-gpu=name", "--format=csv,noheader")
    done = agent.host.execute("timeout", "-k", "5", "60", *query)
    if not done.returncode and done.stdout.strip():
        agent.settings["devices"] = NVIDIA_DEVICES
    elif done.returncode not in (0, _NOT_FOUND):
        print_warning("nvidia-smi fails, so no GPU is offered; once it works, repeat this command")


def _install(agent: Daemon, token: JoinToken | None, address: str | None, wait_s: float) -> None:
    host, name = agent.host, agent.settings["hostname"]
    if host.dry_run:
        click.echo("A dry run does not ask the masters for a certificate, their CA or their list.")
        agent.install()
        own_name.publish(host, name, address, list(token.master_ids) if token else [])
        agent.write(agent.directory / KEY_FILE, agent.own_key())
        agent.start()
        return
    # Get the certificate first, so that nothing is written unless a master accepts this host.
    key, reply = _obtain(agent, token, wait_s)
    if token is not None and token.master_ids.keys().isdisjoint(reply.masters):
        # A restored copy of a cluster can have the same CA, so the CA does not tell them apart.
        raise Conflict(
            f"this agent belongs to the running cluster of {', '.join(reply.masters)}, but the "
            f"token is for {', '.join(token.master_ids)}; omit --join to stay, or run "
            "`mesos-py setup agent --undo` first"
        )
    agent.settings["master"] = configs.master_at(reply.masters)
    agent.settings["renew-from"] = [str(Address(each, HTTP_PORT)) for each in reply.masters]
    agent.install()
    agent.write(agent.directory / KEY_FILE, key)
    agent.write(agent.directory / CA_FILE, reply.ca.encode())
    if not _is_as_good(host.read(agent.directory / CERT_FILE), reply):
        agent.write(agent.directory / CERT_FILE, reply.chain.encode(), private=False)
    agent.write_policy(reply.policy)
    current = CurrentMasters(agent.settings["renew-from"], reply.ca, str(agent.work_dir.resolve()))
    host.write(host.etc / current_masters.PATH.name, current.encode())
    learned = KnownMasters(agent.work_dir, agent.settings["master"]).learned
    if learned and set(learned.hosts) != set(reply.masters):
        agent.request_restart()
        host.remove(agent.work_dir / MASTERS_FILE)
    own_name.publish(host, name, address, reply.masters)
    # The agent writes this file when it has registered.
    port_file = host.runtime / "agent.port"
    if agent.will_start:
        port_file.unlink(missing_ok=True)
    agent.start()
    with agent.verifying():
        hint = "If it cannot connect, check that the masters' firewalls allow their gRPC port"
        agent.wait_until(port_file.exists, "register with a master", wait_s, hint)
    click.echo(f"The agent {name} is running and has registered.")
    if address == own_name.ALIAS or configs.is_loopback(name):
        return
    with contextlib.suppress(OSError):
        if configs.is_loopback(ip := socket.gethostbyname(name)):
            print_warning(
                f"{name} is {ip} on this host, so other hosts cannot reach a task that listens on "
                "that name; put the host's real address in /etc/hosts"
            )


def _obtain(agent: Daemon, token: JoinToken | None, wait_s: float) -> tuple[bytes, client.Reply]:
    """Return a key and its certificate.

    Renew the existing certificate if possible, and otherwise request a new certificate with the
    join token.
    """
    read = agent.host.read
    key = read(agent.directory / KEY_FILE)
    masters = [parse_address(each, "renew-from") for each in agent.settings.get("renew-from", ())]
    masters = KnownMasters(agent.work_dir, agent.settings["master"]).http_addresses(masters)
    ca = read(agent.directory / CA_FILE)
    if token is not None:
        # Use the masters and CAs of both the token and the agent's files, since either may be
        # newer.
        masters += [Address(each, HTTP_PORT) for each in token.master_ids]
        ca = token.ca.encode() + (ca if _is_pem(ca) else b"")
    try:
        body = client.renewal_request(key, read(agent.directory / CERT_FILE), str(agent.directory))
        return key, _request(masters, ca, body, wait_s)
    except (InvalidValue, Refused) as error:
        if token is None:
            hint = "To join again, pass --join with a token from `mesos-py setup token --replace`"
            raise Refused(f"{error.message}. {hint}") from None
    name, pem = agent.settings["hostname"], token.credential.encode()
    if name in token.master_ids and time.time() < token.expires_s:
        pem = read(agent.host.etc / "master" / ISSUER_FILE) or pem
    signer, key = certificates.parse_pair("the token", pem, pem), new_key()
    public_key = certificates.parse_key(KEY_FILE, key).public_key()
    body = requests.sign(requests.Request(name, public_key, [signer.certificate]), signer.key)
    return key, _request(masters, ca, body, wait_s)


def _is_pem(pem: bytes) -> bool:
    with contextlib.suppress(InvalidValue):
        return bool(certificates.parse_certificates("ca", CA_FILE, pem))
    return False


def _request(masters: Sequence[Address], ca: bytes, body: bytes, wait_s: float) -> client.Reply:
    """Request a certificate, retrying for up to `wait_s` until a master answers.

    The retries allow masters and agents to be set up at the same time.
    """
    deadline_s, reported = time.monotonic() + wait_s, ""
    while True:
        try:
            return client.request_certificate(list(dict.fromkeys(masters)), ca, body)
        except MasterUnreachable as error:
            if time.monotonic() >= deadline_s:
                raise
            if error.message != reported:
                reported = error.message
                click.echo(f"waiting: {reported}", err=True)
        time.sleep(_RETRY_S)


def _is_as_good(old_pem: bytes, reply: client.Reply) -> bool:
    """Return whether the agent can keep its old certificate, which makes `setup` idempotent."""
    if not _is_pem(old_pem):
        return False
    old, new = (
        certificates.parse_certificates("certificate", CERT_FILE, each)
        for each in (old_pem, reply.chain.encode())
    )
    has_same_root = old[-1].issuer == new[-1].issuer
    is_due = renewal.is_due(old[0], now()) or renewal.is_from_former_master(old, reply.masters)
    return reply.is_renewal and has_same_root and not is_due


def _undo(agent: Daemon, *, force: bool) -> None:
    host = agent.host
    if agent.unit_file.exists() and agent.config_file.exists():
        if not force and _may_have_tasks(agent):
            raise Refused(
                "tasks may still run on this agent; let them end or move with `mesos-py drain "
                f"{agent.settings['hostname']} --wait`, or kill them with --force"
            )
        # SIGUSR1 makes the agent stop its tasks gracefully and leave the cluster.
        drop_in = host.root / f"run/systemd/system/{agent.name}.service.d/undo.conf"
        try:
            host.write(drop_in, b"[Service]\nKillSignal=SIGUSR1\n")
            host.run("systemctl", "daemon-reload")
            agent.stop()
        finally:
            host.remove(drop_in)
        if (agent.work_dir / "checkpoint.sqlite").exists():
            # The agent left its checkpoint behind, for example because it was not running. Clean up
            # its tasks and its agent ID.
            flags = (f"--config={agent.config_file}", "--cgroups-root=/mesos_py")
            host.run(str(host.program()), "agent", *flags, "--recover=cleanup")
    denial = GpuDenial(agent.work_dir, host.root)
    if denial.exists and host.announce("allow logins to use the GPUs"):
        denial.remove()
    own_name.restore(host, agent.settings.get("hostname", ""))
    host.remove(host.etc / current_masters.PATH.name)
    host.remove(host.root / lookup.SOCKET.relative_to("/"))
    agent.uninstall()


def _may_have_tasks(agent: Daemon) -> bool:
    if "cgroups" not in agent.settings.get("isolation", ""):
        return True
    top = agent.host.root / "sys/fs/cgroup"
    roots = (*top.glob("mesos_py*"), *top.glob("memory/mesos_py*"))
    return any(agent.host.read(each) for root in roots for each in root.rglob("cgroup.procs"))
