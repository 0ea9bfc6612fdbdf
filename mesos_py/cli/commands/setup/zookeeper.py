"""The ZooKeeper server that `setup master` installs on each master of a multi-master cluster."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import socket
from pathlib import Path
from typing import Final

import click

from mesos_py.base.address import Address
from mesos_py.cli.commands.setup.host import Host
from mesos_py.cli.commands.setup.service import MARK, Service, shipped, unit_path
from mesos_py.election.zookeeper import members
from mesos_py.election.zookeeper.url import parse_url
from mesos_py.errors import InvalidValue, Refused
from mesos_py.security.identity import CA_FILE, Identity
from mesos_py.security.joining.token import JoinToken

CLIENT_PORT: Final = 2281
_ELECTION_PORT: Final = 3888
_TIMEOUT_S: Final = 3.0
_JAR: Final = re.compile(r"zookeeper-(\d+)\.(\d+)\.(\d+)\.jar")


def client_url(token: JoinToken, identity: Path) -> str:
    """Return the value of a master's --zk."""
    servers = ",".join(str(Address(each, CLIENT_PORT)) for each in token.master_ids)
    return f"zk+tls://masters:{token.zookeeper_password}@{servers}/mesos?identity={identity}"


def probe(token: JoinToken, identity: Path) -> dict[str, members.Member]:
    """Return the state of each master's ZooKeeper server, by host."""
    url = parse_url(client_url(token, identity), "--zk")
    found = asyncio.run(members.probe_members(url, _TIMEOUT_S))
    return {address.host: member for address, member in zip(url.hosts, found, strict=True)}


class ZooKeeper(Service):
    """The service mesos-py-zookeeper."""

    def __init__(self, host: Host) -> None:
        super().__init__(host, "zookeeper", "mesos-py-zookeeper")

    def install(self, token: JoinToken, home: Path | None) -> None:
        """Check the ZooKeeper release in `home`, and write the service's files.

        `home` defaults to the directory that the installed service uses.
        """
        # Resolve symlinks. An upgrade that repoints a symlink then changes the unit file, which
        # restarts the service.
        home = (home or self._installed_home()).resolve()
        self._check_release(home)
        java = self._java()
        self.write_unit({"@JAVA@": java, "@HOME@": unit_path("--zookeeper", home)})
        servers = "".join(
            f"server.{number}={Address(name, 2888)}:{_ELECTION_PORT}\n"
            for name, number in sorted(token.master_ids.items())
        )
        for name, text in {
            "zoo.cfg": f"{MARK}\n{shipped('zoo.cfg')}{servers}",
            "logback.xml": shipped("logback.xml"),
            "myid": f"{token.master_ids[token.master]}\n",
            "keystore.pem": token.zookeeper_credential,
            CA_FILE: token.zookeeper_ca,
        }.items():
            self.write(self.directory / name, text.encode())

    def require_survivors(self, token: JoinToken, identity: Path) -> None:
        """Raise Refused if this server would first start without the masters that have the data.

        The new servers are a majority, so they could elect a leader that has an empty registry.
        """
        is_enabled = self._properties().get("UnitFileState") == "enabled"
        if not token.survivors or self.host.dry_run or is_enabled:
            return
        context = Identity.from_directory(identity).ssl_context()
        assert context is not None
        for name in token.survivors:
            try:
                # The handshake succeeds only if the survivor has the new ensemble's CA.
                with socket.create_connection((name, _ELECTION_PORT), 10) as connection:
                    context.wrap_socket(connection, server_hostname=name).close()
            except OSError as error:
                raise Refused(
                    f"set up {name} with its new token first, because it has the registry "
                    f"(port {_ELECTION_PORT}: {error})"
                ) from None

    def uninstall(self) -> None:
        """Stop the server, and remove everything but its account and data."""
        if self.unit_file.exists():
            self.stop()
            self.remove()
            click.echo(f"The data of ZooKeeper stays in {self.host.data / self.kind}.")

    def _installed(self, pattern: str) -> str | None:
        found = re.search(pattern, self.host.read(self.unit_file).decode())
        return found[1] if found else None

    def _installed_home(self) -> Path:
        if (home := self._installed(r"-cp (\S+)/lib/")) is None:
            reason = "is required with several masters; unpack apache-zookeeper-VERSION-bin.tar.gz"
            raise InvalidValue("--zookeeper", "", reason)
        return Path(home)

    def _check_release(self, home: Path) -> None:
        jars = [found for each in home.glob("lib/*.jar") if (found := _JAR.fullmatch(each.name))]
        if len(jars) != 1:
            reason = (
                f"has {len(jars)} files named lib/zookeeper-VERSION.jar instead of one; unpack "
                "apache-zookeeper-VERSION-bin.tar.gz, not the source release, into a new directory"
            )
            raise InvalidValue("--zookeeper", str(home), reason)
        if tuple(map(int, jars[0].groups())) < members.MIN_SAFE_VERSION:
            version, safe = ".".join(jars[0].groups()), members.MIN_SAFE_VERSION_TEXT
            reason = f"is version {version}, which can lose committed writes; use {safe} or newer"
            raise InvalidValue("--zookeeper", str(home), reason)
        self.host.require_public("--zookeeper", home / "lib" / jars[0].string)

    def _java(self) -> str:
        java_home, installed = os.environ.get("JAVA_HOME"), self._installed(r"ExecStart=(\S+)")
        candidates = [f"{java_home}/bin/java"] if java_home else [installed or "java", "java"]
        if (java := next(filter(None, map(shutil.which, candidates)), None)) is None:
            reason = "is needed for ZooKeeper; install default-jre-headless, or set JAVA_HOME"
            raise InvalidValue("java", candidates[0], reason)
        self.host.require_public("java", Path(java))
        return unit_path("java", Path(java))
