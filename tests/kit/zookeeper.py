"""Real ZooKeeper servers, standalone or as an ensemble, in processes that the test controls.

::

    with Ensemble(tmp_path / "zk", 3) as ensemble:
        contender = contend(ensemble.url("/mesos"))
        ensemble.servers[0].kill()
        ...
        ensemble.servers[0].start()

To run the servers in other network namespaces, give each a location::

    places = [ServerLocation("10.0.0.1", prefix=("ip", "netns", "exec", "zk1")), ...]
    with Ensemble(directory, places=places): ...
"""

from __future__ import annotations

import os
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from importlib.metadata import distribution
from pathlib import Path
from typing import Final, Self

from tests.kit.local import END_WITH_THE_TESTS
from tests.kit.waiting import LIMIT_S, until

# The programs that a test with this kit needs, for `pytest.mark.needs`.
NEEDS: Final = ("java", "/usr/share/zookeeper/bin/zkServer.sh")
_JARS: Final = ("/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar")
# Debian's zookeeper.jar leaves these out of its Class-Path, and TLS needs them.
_TLS_JARS: Final = tuple(
    f"/usr/share/java/netty-{name}.jar"
    for name in ("codec", "resolver", "transport-native-unix-common")
)
TLS_CLASSPATH: Final = ":".join(_JARS + _TLS_JARS)
_UPSTREAM_JARS: Final = ("zookeeper", "metrics-core", "snappy-java", "commons-io", "netty")
_LOGGING_JARS: Final = ("/usr/share/java/slf4j-api.jar", "/usr/share/java/slf4j-simple.jar")
_LOG_LINES: Final = 30
_START_TRIES: Final = 3
_JAVA: Final = (
    # Begin with a small heap, and start in one second instead of three.
    *("-Xms16m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"),
    # Data must survive only a process crash, not a machine crash.
    *("-Dzookeeper.forceSync=no", "-Dorg.slf4j.simpleLogger.showDateTime=true"),
)
# A script that sends its stdin and prints the response until the peer closes.
_EXCHANGE_SCRIPT: Final = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=5) as peer:
    peer.sendall(sys.stdin.buffer.read())
    while part := peer.recv(65536):
        sys.stdout.buffer.write(part)
"""


@dataclass(frozen=True)
class ServerLocation:
    """A server's address, command prefix and ports.

    Ports that are 0 are chosen automatically. Set them if the server runs on another machine.
    """

    address: str = "127.0.0.1"
    prefix: tuple[str, ...] = ()
    client_port: int = 0
    quorum_port: int = 0
    election_port: int = 0

    def with_ports(self) -> ServerLocation:
        given = (self.client_port, self.quorum_port, self.election_port)
        if all(given):
            return self
        # In its own namespace, a server can use the standard ports.
        picked = (2181, 2888, 3888) if self.prefix else _free_ports(3)
        ports = [own or free for own, free in zip(given, picked, strict=True)]
        return ServerLocation(self.address, self.prefix, *ports)


def _free_ports(count: int) -> list[int]:
    """Return distinct free ports, holding each until all are chosen."""
    held = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    try:
        return [each.getsockname()[1] for each in held]
    finally:
        for each in held:
            each.close()


def _upstream_classpath() -> str:
    """Return the class path of the ZooKeeper release that PySpark includes."""
    directory = Path(str(distribution("pyspark").locate_file("pyspark/jars")))
    jars = [str(jar) for name in _UPSTREAM_JARS for jar in sorted(directory.glob(f"{name}-*.jar"))]
    return ":".join([*jars, *_LOGGING_JARS])


class Server:
    """A server that keeps its data, ports and ID across `kill` and `start`."""

    def __init__(self, directory: Path, number: int, place: ServerLocation, classpath: str) -> None:
        self._classpath = classpath
        self.place = place
        self.number = number
        self.tls_port = 0
        self.directory = directory
        self._process: subprocess.Popen[bytes] | None = None
        directory.mkdir(parents=True, exist_ok=True)

    # ---- Lifecycle -------------------------------------------------------------------

    def start(self) -> Self:
        """Start the server and wait until it serves, which needs a quorum in an ensemble."""
        self.launch()
        until(self.serves, LIMIT_S)
        return self

    def launch(self) -> Self:
        """Start the server without waiting for it."""
        assert not self.alive, f"server {self.number} is already running"
        # The parent death signal fires when the starting thread exits.
        main = threading.current_thread() is threading.main_thread()
        argv = [*(END_WITH_THE_TESTS if main else ()), *self.place.prefix]
        argv += ["java", *_JAVA, "-cp", self._classpath]
        argv += ["org.apache.zookeeper.server.quorum.QuorumPeerMain", "zoo.cfg"]
        with (self.directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                argv,
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        return self

    @property
    def pid(self) -> int:
        assert self._process is not None, f"server {self.number} was not started"
        return self._process.pid

    @property
    def alive(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text(errors="replace")

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit."""
        os.kill(self.pid, signal.SIGKILL)
        self._wait()

    def stop(self) -> None:
        """Send SIGTERM and wait for the exit, if the server is running."""
        if self.alive:
            self.cont()
            os.kill(self.pid, signal.SIGTERM)
            try:
                self._wait()
            except subprocess.TimeoutExpired:
                self.kill()

    def pause(self) -> None:
        """Send SIGSTOP and wait until the process has stopped."""
        os.kill(self.pid, signal.SIGSTOP)
        stat = Path(f"/proc/{self.pid}/stat")
        until(lambda: stat.read_text().rpartition(")")[2].split()[0] == "T")

    def cont(self) -> None:
        """Send SIGCONT."""
        os.kill(self.pid, signal.SIGCONT)

    def _wait(self) -> None:
        assert self._process is not None
        self._process.wait(LIMIT_S)

    # ---- Queries ---------------------------------------------------------------------

    @property
    def hostport(self) -> str:
        return f"{self.place.address}:{self.place.client_port}"

    def ask(self, word: str) -> str:
        """Send a four-letter command such as "srvr" and return the response, which may be empty."""
        return self.exchange(word.encode()).decode(errors="replace")

    @property
    def mode(self) -> str:
        """The mode: "standalone", "leader", "follower", or empty while not serving."""
        lines = self.ask("srvr").splitlines()
        modes = [line.partition(": ")[2] for line in lines if line.startswith("Mode: ")]
        return modes[0] if modes else ""

    def serves(self) -> bool:
        """Return whether the server is serving. Fail the test if it has exited."""
        tail = "\n".join(self.log.splitlines()[-_LOG_LINES:])
        assert self.alive, f"server {self.number} has exited: {tail}"
        if self.mode:
            return True
        # Frequent polling slows down a starting server.
        time.sleep(0.05)
        return False

    def expire_session(self, session_id: int, password: bytes) -> None:
        """Expire a client's session, which deletes its ephemeral nodes.

        This connects with the client's session ID and password, and closes the session.
        """
        connect = struct.pack("!iqiqi", 0, 0, 10_000, session_id, len(password)) + password
        close = struct.pack("!ii", 1, -11)
        frames = b"".join(struct.pack("!i", len(each)) + each for each in (connect, close))
        response = self.exchange(frames)
        # The length, protocol version and timeout precede the ID, which is 0 if expired.
        assert len(response) >= 20, "the server did not answer"
        (granted,) = struct.unpack_from("!q", response, 12)
        assert granted == session_id, f"session {session_id:#x} does not exist"

    def exchange(self, data: bytes) -> bytes:
        """Send bytes to the client port from the server's namespace, and return the response."""
        where = (self.place.address, self.place.client_port)
        if self.place.prefix:
            argv = [
                *self.place.prefix,
                sys.executable,
                "-I",
                "-S",
                "-c",
                _EXCHANGE_SCRIPT,
                *map(str, where),
            ]
            return subprocess.run(argv, input=data, capture_output=True, timeout=LIMIT_S).stdout
        received = b""
        try:
            with socket.create_connection(where, timeout=5) as peer:
                peer.sendall(data)
                while part := peer.recv(65536):
                    received += part
        except OSError:
            pass  # not up yet, or exited during the exchange
        return received


class Ensemble:
    """The servers of one ZooKeeper service.

    Sessions may be as short as two ticks. Entering the block starts all servers and waits until
    they serve. Leaving it kills them.

    With `identity`, a directory of `mesos-py security issue`, each server also has a TLS port that
    requires a client certificate.
    """

    def __init__(
        self,
        directory: Path,
        size: int = 1,
        *,
        places: Sequence[ServerLocation] | None = None,
        tick_ms: int = 200,
        identity: Path | None = None,
    ) -> None:
        self._identity = identity
        self.directory = directory
        self._wanted = list(places) if places is not None else [ServerLocation()] * size
        self._tick_ms = tick_ms
        self.servers: list[Server] = []

    def __enter__(self) -> Self:
        # Another process may take a chosen port before the server binds it.
        for tries_left in reversed(range(_START_TRIES)):
            self._configure(_START_TRIES - tries_left)
            try:
                self.start()
            except BaseException:
                self.stop()
                taken = any("Address already in use" in each.log for each in self.servers)
                if not taken or not tries_left:
                    raise
            else:
                break
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _classpath(self) -> str:
        # Debian's versions can lose replicated writes: ZOOKEEPER-4785 and ZOOKEEPER-4925.
        if len(self._wanted) > 1:
            return _upstream_classpath()
        return TLS_CLASSPATH if self._identity else ":".join(_JARS)

    def _configure(self, attempt: int) -> None:
        places = [place.with_ports() for place in self._wanted]
        base = self.directory / str(attempt)
        self.servers = [
            Server(base / str(number), number, place, self._classpath())
            for number, place in enumerate(places, 1)
        ]
        members = "".join(
            f"server.{s.number}={s.place.address}:{s.place.quorum_port}:{s.place.election_port}\n"
            for s in self.servers
        )
        for server in self.servers:
            data = server.directory / "data"
            data.mkdir(exist_ok=True)
            (data / "myid").write_text(f"{server.number}\n")
            (server.directory / "zoo.cfg").write_text(
                f"tickTime={self._tick_ms}\ninitLimit=50\nsyncLimit=10\n"
                f"dataDir={data}\nclientPort={server.place.client_port}\n"
                f"clientPortAddress={server.place.address}\n"
                f"minSessionTimeout={2 * self._tick_ms}\nmaxSessionTimeout=60000\n"
                "admin.enableServer=false\n4lw.commands.whitelist=*\nmaxClientCnxns=0\n"
                + (members if len(self.servers) > 1 else "")
                + self._configure_tls(server)
            )

    def _configure_tls(self, server: Server) -> str:
        """Write the server's key store, and return the lines for zoo.cfg."""
        if self._identity is None:
            return ""
        (server.tls_port,) = _free_ports(1)
        store = server.directory / "keystore.pem"
        store.write_text("".join((self._identity / n).read_text() for n in ("key.pem", "cert.pem")))
        return (
            f"secureClientPort={server.tls_port}\nsecureClientPortAddress={server.place.address}\n"
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n"
            f"ssl.keyStore.location={store}\nssl.trustStore.location={self._identity}/ca.pem\n"
        )

    # ---- Lifecycle -------------------------------------------------------------------

    def start(self) -> None:
        """Start the stopped servers and wait until all serve."""
        for server in self.servers:
            if not server.alive:
                server.launch()
        for server in self.servers:
            until(server.serves, LIMIT_S)

    def kill(self) -> None:
        for server in self.servers:
            if server.alive:
                server.kill()

    def stop(self) -> None:
        """Stop all servers, whatever their state."""
        # With SIGTERM, a follower may spend time looking for a leader first.
        self.kill()

    def pause(self) -> None:
        for server in self.servers:
            server.pause()

    def cont(self) -> None:
        for server in self.servers:
            server.cont()

    # ---- Queries ---------------------------------------------------------------------

    @property
    def hosts(self) -> str:
        """The connection string, `host:port,host:port`."""
        return ",".join(server.hostport for server in self.servers)

    def url(self, path: str, credentials: str = "") -> str:
        """Return `zk://[user:password@]host:port,.../path`."""
        return f"zk://{credentials + '@' if credentials else ''}{self.hosts}{path}"

    def tls_url(self, path: str, credentials: str = "") -> str:
        """Return the `zk+tls://` URL of the TLS ports."""
        hosts = ",".join(f"{each.place.address}:{each.tls_port}" for each in self.servers)
        return f"zk+tls://{credentials + '@' if credentials else ''}{hosts}{path}"

    def leader(self) -> Server:
        """Return the leader of the ensemble, or the standalone server."""
        (found,) = (each for each in self.servers if each.mode in ("leader", "standalone"))
        return found

    def expire_session(self, session_id: int, password: bytes) -> None:
        """Call `Server.expire_session` on any running server."""
        next(each for each in self.servers if each.alive).expire_session(session_id, password)
