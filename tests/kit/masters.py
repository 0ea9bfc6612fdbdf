"""Several masters that elect a leader through ZooKeeper, and agents that follow it.

::

    with Masters(tmp_path) as masters:
        agent = masters.start_agent("a")
        with Framework(masters.url) as framework:
            ...
            masters.leader().kill()

As in `cluster.py`, the daemons are separate processes that must exit cleanly when the block ends,
without leaving processes behind.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Final, Self

import grpc

from mesos_py.operator import OperatorClient
from mesos_py.transport import rpc
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.operator_pb2_grpc import OperatorServiceStub
from tests.kit.cluster import LOOPBACK, PLENTY, Cluster, Daemon
from tests.kit.waiting import until
from tests.kit.zookeeper import Ensemble

# Long enough that a stall of a second or two does not cost the leadership.
SESSION: Final = "4s"
ASK_S: Final = 10.0


class Masters(Cluster):
    """A cluster with `count` masters, which all get `flags`, and `servers` ZooKeeper servers."""

    def __init__(self, directory: Path, *, count: int = 3, servers: int = 1, **flags: str) -> None:
        super().__init__(directory)
        self._stack = ExitStack()
        # Test frameworks hold offers until they need them.
        own = {} if flags.get("offer_timeout") == "0s" else {"first_offer_timeout": "0s"}
        self._flags = {"zk_session_timeout": SESSION, **own, **flags}
        self._count = count
        self.zookeeper = Ensemble(directory / "zookeeper", servers)
        self.masters = []

    def __enter__(self) -> Self:
        self._stack.enter_context(self.zookeeper)
        try:
            for number in range(self._count):
                self.masters.append(self._master(f"master-{number}").launch())
            for each in self.masters:
                each.ready()
                each.flags["port"] = str(each.port)
            self.wait_for_leader()
        except BaseException:
            self._kill_all()
            self._stack.close()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        with self._stack:
            super().__exit__(kind, *rest)

    def _master(self, name: str) -> Daemon:
        return Daemon("master", name, self.directory, {"zk": self.url, **self._flags})

    # ---- Cluster interface -------------------------------------------------------

    @property
    def url(self) -> str:
        return self.zookeeper.url("/mesos")

    @property
    def address(self) -> str:
        """The master address for agents, frameworks and the command line."""
        return self.url

    def others(self) -> set[int]:
        return {server.pid for server in self.zookeeper.servers if server.alive}

    # ---- Leadership ----------------------------------------------------------------

    def ask(self, master: Daemon) -> op.Response.GetMaster | None:
        """Send GET_MASTER to this master, and return None if it does not respond."""
        with grpc.insecure_channel(
            f"{LOOPBACK}:{master.port}", options=rpc.channel_options()
        ) as channel:
            call = op.Call(type=op.Call.GET_MASTER)
            try:
                return OperatorServiceStub(channel).Execute(call, timeout=ASK_S).get_master
            except grpc.RpcError:
                return None

    def leaders(self, *, of: list[Daemon] | None = None) -> list[Daemon]:
        """Return the masters that claim to lead."""
        asked = [m for m in (self.masters if of is None else of) if m.alive and not m.paused]
        answers = [(master, self.ask(master)) for master in asked]
        return [master for master, response in answers if response is not None and response.leading]

    def leader(self) -> Daemon:
        """Wait for a leader and return it."""
        return self.wait_for_leader()

    def wait_for_leader(self, *, other_than: Daemon | None = None) -> Daemon:
        of = [master for master in self.masters if master is not other_than]
        found: list[Daemon] = []

        def check() -> bool:
            found[:] = self.leaders(of=of)
            return len(found) == 1

        until(check)
        return found[0]

    def epoch(self) -> int:
        """Return the current leader's epoch."""
        epochs: list[int] = []

        def check() -> bool:
            response = self.ask(self.leader())
            epochs[:] = [response.epoch] if response is not None and response.leading else []
            return bool(epochs)

        until(check)
        return epochs[0]


class MastersWithPortFiles(Masters):
    """Masters whose HTTP ports a test can look up."""

    def _master(self, name: str) -> Daemon:
        made = super()._master(name)
        made.flags["http_port_file"] = str(self.directory / f"{name}.http")
        return made

    def http_port(self, master: Daemon) -> int:
        return int((self.directory / f"{master.name}.http").read_text())


__all__ = ["PLENTY", "Masters", "MastersWithPortFiles", "OperatorClient"]
