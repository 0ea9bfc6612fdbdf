"""The HTTP workload: emulated agents and a scheduler that works on every transport."""

from __future__ import annotations

import base64
import itertools
from collections.abc import Callable, Sequence
from typing import Any, Final

from bench.http.transports import GrpcTransport, HttpTransport, JsonObject, Transport, encode_call
from bench.kit.http2 import connect
from bench.kit.peers import Agent, World
from mesos_py.base.address import Address
from mesos_py.http.media import Media
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

AGENTS_PER_CONNECTION: Final = 250
# Number of tasks per RECONCILE call.
RECONCILE_BATCH: Final = 100
_UNKNOWN: Final = "unknown-"
_TASK_RESOURCES: Final = [
    {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0}},
    {"name": "mem", "type": "SCALAR", "scalar": {"value": 128.0}},
]


class ManualAgent(Agent):
    """An agent whose tasks run until `finish` is called."""

    def __init__(self, world: World, number: int, slots: int) -> None:
        super().__init__(world, number, slots)
        # Task ID -> framework ID
        self._tasks: dict[str, str] = {}

    def info(self) -> pb.AgentInfo:
        info = super().info()
        # With an HTTP port, offers include the agent's URL.
        info.http_port = info.port
        return info

    def on_launch(
        self, framework: pb.FrameworkInfo, task: pb.TaskInfo, replies: list[agent_pb2.Call]
    ) -> None:
        self._tasks[task.task_id.value] = framework.id.value
        self.send_update(framework.id.value, task.task_id.value, TASK_RUNNING)

    def on_other(self, event: agent_pb2.Event) -> None:
        if event.type not in (agent_pb2.Event.SHUTDOWN_FRAMEWORK, agent_pb2.Event.RECONCILE):
            super().on_other(event)

    def finish(self, task_id: str) -> None:
        self.send_update(self._tasks.pop(task_id), task_id, TASK_FINISHED)


class RepeatingAgent(ManualAgent):
    """An agent that resends TASK_RUNNING after each acknowledgement while `repeating()` is true.

    Otherwise the acknowledged task finishes.
    """

    def __init__(
        self, world: World, number: int, slots: int, repeating: Callable[[], bool]
    ) -> None:
        super().__init__(world, number, slots)
        self._repeating = repeating

    def on_acknowledge(self, event: agent_pb2.Event, replies: list[agent_pb2.Call]) -> None:
        task_id = event.acknowledge.task_id.value
        framework_id = self._tasks.get(task_id)
        if framework_id is None:
            return
        if self._repeating():
            self.send_update(framework_id, task_id, TASK_RUNNING)
        else:
            self.finish(task_id)


class Scheduler:
    """A scheduler that acknowledges updates and declines offers unless `launching` is set.

    Unlike `bench.kit.peers.Framework`, it works on v1 JSON dicts, so that it sends the same calls
    over JSON, protobuf and gRPC, and to Apache Mesos.
    """

    def __init__(self, name: str, tasks_per_offer: int, *, revives: bool = False) -> None:
        """Set `revives` to send REVIVE after each decline, which makes Mesos allocate at once."""
        self.name = name
        self.launching = False
        self._per_offer = tasks_per_offer
        self._revives = revives
        self._transport: Transport | None = None
        # Calls queued until the transport is open.
        self._pending: list[JsonObject] = []
        self._task_numbers = itertools.count(1)
        self._unreconciled = 0
        self.framework_id = ""
        self.offers = self.offer_events = self.updates = self.finished = self.launched = 0
        # The longest record of each type, for the baseline server to replay.
        self.records: dict[str, bytes] = {}
        self.errors: list[str] = []

    async def subscribe(
        self, address: Address, media: Media | None, *, role: str = "*", suppressed: bool = False
    ) -> None:
        """Subscribe over HTTP with the given media type, or over gRPC if it is None."""
        info = {"user": "nobody", "name": self.name, "failover_timeout": 600.0}
        info |= {"roles": [role], "capabilities": [{"type": "MULTI_ROLE"}]}
        params: JsonObject = {"framework_info": info}
        if suppressed:
            params["suppressed_roles"] = [role]
        await self.open(
            address, media, encode_call({"type": "SUBSCRIBE", "subscribe": params}, media)
        )

    async def open(self, address: Address, media: Media | None, first_call: bytes) -> None:
        """Open an event stream with `first_call` as the request body."""
        transport: Transport
        if media is None:
            transport = await GrpcTransport.open(address, first_call, self.received)
        else:
            transport = await HttpTransport.open(address, media, first_call, self.received)
        self._transport = transport
        transport.send(self._pending)
        self._pending = []

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def error(self) -> str:
        """Return the first unexpected event or transport failure, or "" if there is none."""
        return next(iter(self.errors), "") or (self._transport.error() if self._transport else "")

    def send_call(self, kind: str, **parts: JsonObject) -> None:
        """Send one call."""
        self._send([self._call(kind, **parts)])

    def reconcile(self) -> None:
        """Start reconciling unknown tasks in a loop; the master sends one update for each."""
        self._unreconciled = RECONCILE_BATCH
        tasks = [{"task_id": {"value": f"{_UNKNOWN}{n}"}} for n in range(RECONCILE_BATCH)]
        self.send_call("RECONCILE", reconcile={"tasks": tasks})

    def stop_reconciling(self) -> None:
        self._unreconciled = 0

    # ---- Events ------------------------------------------------------------------

    def received(self, record: bytes, events: Sequence[JsonObject]) -> None:
        replies: list[JsonObject] = []
        for event in events:
            kind = event["type"]
            if kind == "UPDATE":
                self._handle_update(event["update"]["status"], replies)
            elif kind == "OFFERS":
                self._on_offers(event["offers"]["offers"], replies)
            elif kind == "SUBSCRIBED":
                self.framework_id = event["subscribed"]["framework_id"]["value"]
            elif kind not in ("HEARTBEAT", "RESCIND", "GUARANTEE"):
                self.errors.append(f"unexpected scheduler event: {event}")
            if len(record) > len(self.records.get(kind, b"")):
                self.records[kind] = record
        if replies:
            self._send(replies)

    def _on_offers(self, offers: list[JsonObject], replies: list[JsonObject]) -> None:
        self.offers += len(offers)
        self.offer_events += 1
        if self.launching:
            replies += [self.accept(offer) for offer in offers]
            return
        ids = [offer["id"] for offer in offers]
        filters = {"refuse_seconds": 0.0}
        replies.append(self._call("DECLINE", decline={"offer_ids": ids, "filters": filters}))
        if self._revives:
            replies.append(self._call("REVIVE"))

    def accept(self, offer: JsonObject) -> JsonObject:
        """Return an ACCEPT call that launches `tasks_per_offer` tasks on the offer."""
        tasks = []
        for _ in range(self._per_offer):
            task_id = f"{self.name}-{next(self._task_numbers)}"
            command = {"value": "sleep 100000"}
            task = {"name": "bench", "task_id": {"value": task_id}, "agent_id": offer["agent_id"]}
            tasks.append({**task, "resources": _TASK_RESOURCES, "command": command})
        self.launched += len(tasks)
        operation = {"type": "LAUNCH", "launch": {"task_infos": tasks}}
        accept: JsonObject = {"offer_ids": [offer["id"]], "operations": [operation]}
        return self._call("ACCEPT", accept=accept)

    def _handle_update(self, status: JsonObject, replies: list[JsonObject]) -> None:
        self.updates += 1
        task_id = status["task_id"]["value"]
        if status["state"] == "TASK_FINISHED":
            self.finished += 1
        elif status["state"] != "TASK_RUNNING" and not task_id.startswith(_UNKNOWN):
            self.errors.append(f"unexpected task status: {status}")
        if "uuid" in status:
            payload = {name: status[name] for name in ("agent_id", "task_id", "uuid")}
            replies.append(self._call("ACKNOWLEDGE", acknowledge=payload))
        elif self._unreconciled:
            self._unreconciled -= 1
            if not self._unreconciled:
                self.reconcile()
        self.on_update(status)

    def on_update(self, status: JsonObject) -> None:
        """Handle a status update before its acknowledgement is sent."""

    # ---- Calls -------------------------------------------------------------------

    def _call(self, kind: str, **parts: JsonObject) -> JsonObject:
        return {"framework_id": {"value": self.framework_id}, "type": kind, **parts}

    def _send(self, calls: Sequence[JsonObject]) -> None:
        if self._transport is None:
            self._pending += calls
        else:
            self._transport.send(calls)


def baseline_request(first: bytes, record: bytes, at_once: int) -> bytes:
    """Encode the request that makes the server in baseline.py replay these records."""
    params: dict[str, Any] = {"at_once": at_once}
    params["first"] = base64.b64encode(first).decode()
    params["record"] = base64.b64encode(record).decode()
    return encode_call(params, Media.JSON)


async def register(agents: Sequence[Agent], master: Address) -> None:
    """Send the agents' registrations over shared connections, without awaiting the responses."""
    for number, agent in enumerate(agents):
        if number % AGENTS_PER_CONNECTION == 0:
            connection = await connect(master)
        agent.register(connection)
