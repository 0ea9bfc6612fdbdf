"""The HTTP workload: emulated agents and a scheduler that works on every transport."""

from __future__ import annotations

import base64
import itertools
from collections.abc import Callable, Sequence
from typing import Any, Final

from bench.http.transports import GrpcLine, HttpLine, Line, Shape, call_of
from bench.kit.http2 import connect
from bench.kit.peers import Agent, World
from mesos_py.base.address import Address
from mesos_py.http.media import Media
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

AGENTS_PER_CONNECTION: Final = 250
# Number of tasks per RECONCILE call.
ASKED_FOR: Final = 100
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
        self._line: Line | None = None
        # Calls queued until the transport is open.
        self._early: list[Shape] = []
        self._task_numbers = itertools.count(1)
        self._asked_for = 0
        self.framework_id = ""
        self.offers = self.offer_events = self.updates = self.finished = self.launched = 0
        # The longest record of each type, for the baseline server to replay.
        self.records: dict[str, bytes] = {}
        self.errors: list[str] = []

    async def subscribe(
        self, to: Address, media: Media | None, *, role: str = "*", suppressed: bool = False
    ) -> None:
        """Subscribe over HTTP with the given media type, or over gRPC if it is None."""
        info = {"user": "nobody", "name": self.name, "failover_timeout": 600.0}
        info |= {"roles": [role], "capabilities": [{"type": "MULTI_ROLE"}]}
        asked: Shape = {"framework_info": info}
        if suppressed:
            asked["suppressed_roles"] = [role]
        await self.open(to, media, call_of({"type": "SUBSCRIBE", "subscribe": asked}, media))

    async def open(self, to: Address, media: Media | None, opening: bytes) -> None:
        """Open an event stream with `opening` as the request body."""
        line: Line
        if media is None:
            line = await GrpcLine.open(to, opening, self.received)
        else:
            line = await HttpLine.open(to, media, opening, self.received)
        self._line = line
        line.send(self._early)
        self._early = []

    def close(self) -> None:
        if self._line is not None:
            self._line.close()

    def trouble(self) -> str:
        """Return the first unexpected event or transport failure, or "" if there is none."""
        return next(iter(self.errors), "") or (self._line.trouble() if self._line else "")

    def say(self, kind: str, **parts: Shape) -> None:
        """Send one call."""
        self._send([self._call(kind, **parts)])

    def reconcile(self) -> None:
        """Start reconciling unknown tasks in a loop; the master sends one update for each."""
        self._asked_for = ASKED_FOR
        tasks = [{"task_id": {"value": f"{_UNKNOWN}{n}"}} for n in range(ASKED_FOR)]
        self.say("RECONCILE", reconcile={"tasks": tasks})

    def stop_asking(self) -> None:
        self._asked_for = 0

    # ---- Events ------------------------------------------------------------------

    def received(self, record: bytes, events: Sequence[Shape]) -> None:
        answers: list[Shape] = []
        for event in events:
            kind = event["type"]
            if kind == "UPDATE":
                self._updated(event["update"]["status"], answers)
            elif kind == "OFFERS":
                self._offered(event["offers"]["offers"], answers)
            elif kind == "SUBSCRIBED":
                self.framework_id = event["subscribed"]["framework_id"]["value"]
            elif kind not in ("HEARTBEAT", "RESCIND", "GUARANTEE"):
                self.errors.append(f"unexpected scheduler event: {event}")
            if len(record) > len(self.records.get(kind, b"")):
                self.records[kind] = record
        if answers:
            self._send(answers)

    def _offered(self, offers: list[Shape], answers: list[Shape]) -> None:
        self.offers += len(offers)
        self.offer_events += 1
        if self.launching:
            answers += [self.accept(offer) for offer in offers]
            return
        ids = [offer["id"] for offer in offers]
        filters = {"refuse_seconds": 0.0}
        answers.append(self._call("DECLINE", decline={"offer_ids": ids, "filters": filters}))
        if self._revives:
            answers.append(self._call("REVIVE"))

    def accept(self, offer: Shape) -> Shape:
        """Return an ACCEPT call that launches `tasks_per_offer` tasks on the offer."""
        tasks = []
        for _ in range(self._per_offer):
            task_id = f"{self.name}-{next(self._task_numbers)}"
            command = {"value": "sleep 100000"}
            task = {"name": "bench", "task_id": {"value": task_id}, "agent_id": offer["agent_id"]}
            tasks.append({**task, "resources": _TASK_RESOURCES, "command": command})
        self.launched += len(tasks)
        operation = {"type": "LAUNCH", "launch": {"task_infos": tasks}}
        accept: Shape = {"offer_ids": [offer["id"]], "operations": [operation]}
        return self._call("ACCEPT", accept=accept)

    def _updated(self, status: Shape, answers: list[Shape]) -> None:
        self.updates += 1
        task_id = status["task_id"]["value"]
        if status["state"] == "TASK_FINISHED":
            self.finished += 1
        elif status["state"] != "TASK_RUNNING" and not task_id.startswith(_UNKNOWN):
            self.errors.append(f"unexpected task status: {status}")
        if "uuid" in status:
            told = {name: status[name] for name in ("agent_id", "task_id", "uuid")}
            answers.append(self._call("ACKNOWLEDGE", acknowledge=told))
        elif self._asked_for:
            self._asked_for -= 1
            if not self._asked_for:
                self.reconcile()
        self.updated(status)

    def updated(self, status: Shape) -> None:
        """Handle a status update before its acknowledgement is sent."""

    # ---- Calls -------------------------------------------------------------------

    def _call(self, kind: str, **parts: Shape) -> Shape:
        return {"framework_id": {"value": self.framework_id}, "type": kind, **parts}

    def _send(self, calls: Sequence[Shape]) -> None:
        if self._line is None:
            self._early += calls
        else:
            self._line.send(calls)


def ready_made(first: bytes, record: bytes, at_once: int) -> bytes:
    """Encode the request that makes the server in baseline.py replay these records."""
    asked: dict[str, Any] = {"at_once": at_once}
    asked["first"] = base64.b64encode(first).decode()
    asked["record"] = base64.b64encode(record).decode()
    return call_of(asked, Media.JSON)


async def register(agents: Sequence[Agent], master: Address) -> None:
    """Send the agents' registrations over shared connections, without awaiting the responses."""
    for number, agent in enumerate(agents):
        if number % AGENTS_PER_CONNECTION == 0:
            connection = await connect(master)
        agent.register(connection)
