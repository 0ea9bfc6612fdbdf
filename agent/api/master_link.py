"""The agent's connection to the leading master: detection, registration and reconnection."""

from __future__ import annotations

import asyncio
import contextlib
import copy
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from agent.services.manager import Services
from agent.usage.network_rates import should_report
from mesos_py.base.address import Address, parse_address
from mesos_py.election import Backoff, Detector, Patience, rest
from mesos_py.errors import (
    AlreadyExists,
    Forbidden,
    InvalidValue,
    MesosPyError,
    NotLeader,
    Refused,
    Unauthenticated,
    Unavailable,
)
from mesos_py.security.guard import Guard
from mesos_py.security.identity import Identity
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.transport.exchange import Conversation
from mesos_py.transport.grpc_stream import RpcConversation
from mesos_py.transport.master_channels import MasterChannels
from mesos_py.transport.rpc import LINK_TIMEOUTS, LinkTimeouts
from mesos_py.v1 import agent_pb2
from mesos_py.v1.agent_pb2_grpc import AgentServiceStub
from mesos_py.v1.types_pb2 import AgentProblem, NetworkUsage

log = logs.get("agent.link")

Call = agent_pb2.Call
Event = agent_pb2.Event

# Estimated size of a call without a payload.
_CALL_BYTES: Final = 512
_BATCH_CALLS: Final = 5_000
_BATCH_BYTES: Final = 4 * 1024 * 1024
# If the master reads so slowly that the queue exceeds these limits, reconnect.
_MAX_QUEUED: Final = 200_000
_MAX_QUEUED_BYTES: Final = 256 * 1024 * 1024
# REGISTER is a snapshot. Exits that occur before the reply must be queued and sent after it, or the
# master would never release their resources.
_QUEUED_WHILE_REGISTERING: Final = frozenset({Call.UPDATE, Call.EXECUTOR_EXITED})
# Maximum number of consecutive leader redirects to follow without backoff.
_MAX_HINTS: Final = 3


class LinkEvents(Protocol):
    """Handler for master link events. Its methods are called on the event loop."""

    async def may_register(self) -> None:
        """Wait until the agent's health is known and its reservations are checkpointed."""
        ...

    def register_call(self) -> Call:
        """Build the REGISTER call from the current state.

        Its `epoch` is the highest that the agent has seen, including before a restart.
        """
        ...

    def on_master_events(self, events: Sequence[Event], epoch: int) -> None:
        """Handle a batch of events from the leading master of `epoch`.

        The batch omits the events that `MasterLink` handles itself, such as pings.
        """
        ...

    def link_lost(self) -> None:
        """Handle the loss of a registered connection."""
        ...

    def refused_permanently(self, reason: str, *, shut_down: bool) -> None:
        """Handle a permanent rejection. If `shut_down` is set, all tasks must be killed."""
        ...

    def refused_as_clone(self, reason: str) -> None:
        """Handle a permanent rejection because another running agent has the same id."""
        ...


class MasterLink:
    """Maintains a connection to the leading master. Start `run` as a task; cancel it to stop."""

    def __init__(
        self,
        detector: Detector,
        events: LinkEvents,
        backoff: Backoff,
        instance: str,
        timeouts: LinkTimeouts = LINK_TIMEOUTS,
        identity: Identity | None = None,
        access_token: str = "",
        *,
        policy: PolicyKeeper | None = None,
        services: Services | None = None,
        loopback_only: bool = False,
    ) -> None:
        self._services = services
        self._policy = policy or PolicyKeeper(Guard())
        self._policy.on_change = self._report_policy
        # The security policy status last sent to a master.
        self._policy_reported = self._policy.status
        self._access_token = access_token
        self._identity = identity or Identity()
        self._detector = detector
        self._channels = MasterChannels(detector, self._identity, loopback_only=loopback_only)
        self._events = events
        self._backoff = backoff
        self._timeouts = timeouts
        self._connect_timeout = Patience(timeouts.connect_s, timeouts.agent_silence_s)
        # Identifies this process, so that the master can detect stale streams.
        self._instance = instance
        self._attempts = 0
        self._conversation: Conversation[agent_pb2.Calls, agent_pb2.Events] | None = None
        self._address = Address("", 0)
        self._registered = False
        self._registered_s = 0.0
        self._queue: deque[tuple[Call, int]] = deque()
        self._queued_bytes = 0
        # Highest leader epoch seen.
        self._epoch = 0
        self._hints = 0
        self._finished = asyncio.Event()
        self._closing = False
        # The latest measurement, and the last one sent on the current stream.
        self._network: NetworkUsage | None = None
        self._network_reported: NetworkUsage | None = None
        self._usage: Call.Usage | None = None
        # The failing health checks, and the list last sent to a master.
        self._problems: list[AgentProblem] = []
        self._problems_reported: list[AgentProblem] = []

    def send(self, call: Call) -> bool:
        """Queue a call for the master. Return False if it was dropped for lack of a connection."""
        if self._conversation is None or not (
            self._registered or call.type in _QUEUED_WHILE_REGISTERING
        ):
            return False
        size = _CALL_BYTES
        if call.type == Call.EXECUTOR_MESSAGE:
            size += len(call.executor_message.data)
        elif call.type == Call.UPDATE:
            size += len(call.update.status.data)
        elif call.type == Call.UPDATE_OPERATION:
            size += call.update_operation.ByteSize()
        self._queue.append((call, size))
        self._queued_bytes += size
        if len(self._queue) > _MAX_QUEUED or self._queued_bytes > _MAX_QUEUED_BYTES:
            slow = f"{self._address} reads too slowly: {len(self._queue)} calls are queued"
            self._conversation.cut(Unavailable(slow, address=str(self._address)))
        else:
            self._conversation.wake()
        return True

    def report_usage(self, usage: Call.Usage | None) -> None:
        """Record the containers' latest usage, which the next ping reply carries."""
        self._usage = usage

    def report_network(self, usage: NetworkUsage | None) -> None:
        """Record the latest network usage, and send it if it has changed noticeably."""
        self._network = usage
        if should_report(self._network_reported, usage) and not self._closing:
            update = Call.UpdateNetwork(usage=usage)
            if self.send(Call(type=Call.UPDATE_NETWORK, update_network=update)):
                self._network_reported = usage

    def report_health(self, problems: Mapping[str, str]) -> None:
        """Record the messages of the failing health checks, and send them if they have changed."""
        self._problems = [AgentProblem(check=name, message=text) for name, text in problems.items()]
        self._report_health()

    def _report_health(self) -> None:
        if self._problems_reported != self._problems and not self._closing:
            update = Call.UpdateHealth(problems=self._problems)
            if self.send(Call(type=Call.UPDATE_HEALTH, update_health=update)):
                self._problems_reported = self._problems

    def _report_policy(self) -> None:
        status = self._policy.status
        if self._policy_reported != status and not self._closing:
            call = Call(type=Call.UPDATE_SECURITY_POLICY, update_security_policy=status)
            if self.send(call):
                self._policy_reported = status

    async def finish(self, last: Call, timeout_s: float) -> None:
        """Send `last` after the queued calls, close the link and wait for `run` to return."""
        self._closing = True
        if not self.send(last) or self._conversation is None:
            return
        self._conversation.finish(timeout_s)
        await self._finished.wait()

    async def run(self) -> None:
        """Connect to the leader and reconnect after failures, until `finish` is called."""
        try:
            while not self._closing:
                # Only a master can change reservations, so this holds until we connect.
                await self._events.may_register()
                address = await self._detector.leader()
                pause_s = self._reconnect_delay(address, await self._serve(address))
                await rest(self._detector, address, pause_s, self._backoff)
        finally:
            self._finished.set()
            await self._channels.close()

    # ---- One stream ---------------------------------------------------------------

    async def _serve(self, address: Address) -> MesosPyError | None:
        """Run one connection until it closes, and return the error that closed it."""
        channel = self._channels.acquire(address)
        self._address = address
        self._attempts += 1
        opening = self._events.register_call()
        opening.register.instance, opening.register.attempt = self._instance, self._attempts
        opening.register.access_token = self._access_token
        opening.register.service_forwarding = self._services.mode if self._services else ""
        self._policy_reported = self._policy.status
        opening.register.security_policy.CopyFrom(self._policy_reported)
        self._problems_reported = self._problems
        opening.register.problems.extend(self._problems)
        self._epoch = opening.register.epoch = max(self._epoch, opening.register.epoch)
        conversation = self._conversation = RpcConversation(
            AgentServiceStub(channel).Connect,
            str(address),
            opening=agent_pb2.Calls(calls=[opening]),
            take=self._next_batch,
            receive=self._receive,
            answer_s=self._connect_timeout.now_s,
            metadata=self._identity.metadata(),
        )
        watching = asyncio.create_task(self._watch_leader(conversation, address))
        error = None
        try:
            error = await conversation.run()
        finally:
            watching.cancel()
            self._conversation = None
            if conversation.unanswered and rpc.is_up(channel):
                self._connect_timeout.exhausted()
            self._queue.clear()
            self._queued_bytes = 0
            if self._registered:
                self._registered = False
                self._events.link_lost()
            await self._channels.release(not_leader=isinstance(error, NotLeader))
        return error

    def _next_batch(self) -> agent_pb2.Calls | None:
        if not self._queue or not self._registered:
            return None
        batch: list[Call] = []
        total = 0
        while self._queue and len(batch) < _BATCH_CALLS and total < _BATCH_BYTES:
            call, size = self._queue.popleft()
            batch.append(call)
            total += size
        self._queued_bytes -= total
        return agent_pb2.Calls(calls=batch)

    async def _receive(self, message: agent_pb2.Events) -> None:
        conversation = self._conversation
        if conversation is None or not message.events:
            return
        if message.epoch < self._epoch:
            text = f"events of stale epoch {message.epoch} (current: {self._epoch})"
            if reason := message.events[0].refused.message:
                # Another cluster's master can have a lower epoch, and its refusal says what to do.
                text += f", and refused this agent: {reason}"
            conversation.cut(Refused(f"{self._address} sent {text}"))
            return
        if not self._registered:
            refusal = self._handle_register_reply(message, conversation)
            if refusal is not None:
                conversation.cut(refusal)
                return
            self._detector.accepted(message.events[0].registered.master_info)
        self._epoch = message.epoch
        events: list[Event] = []
        for event in message.events:
            if event.type == Event.PING:
                pong = Call.Pong(sequence=event.ping.sequence, usage=self._usage)
                self.send(Call(type=Call.PONG, pong=pong))
            elif event.type == Event.SECURITY_POLICY:
                # Copy the policy, because a reference to a protobuf submessage would keep the whole
                # batch of events in memory.
                self._policy.install(copy.deepcopy(event.security_policy))
            elif event.type == Event.SERVICES and self._services is not None:
                self._services.on_update(event.services)
            else:
                events.append(event)
        if events:
            self._events.on_master_events(events, message.epoch)

    def _handle_register_reply(
        self,
        message: agent_pb2.Events,
        conversation: Conversation[agent_pb2.Calls, agent_pb2.Events],
    ) -> MesosPyError | None:
        """Handle the reply to REGISTER. Return an error if registration failed."""
        first = message.events[0]
        if first.type == Event.REFUSED:
            refused = first.refused
            self._closing |= refused.final
            if refused.final and refused.code == AlreadyExists.code:
                self._events.refused_as_clone(refused.message)
            elif refused.final:
                self._events.refused_permanently(refused.message, shut_down=refused.shut_down)
            return Refused(f"the master refused this agent: {refused.message}")
        if first.type != Event.REGISTERED:
            return Refused(f"{self._address} answered {first.type} to REGISTER")
        self._registered = True
        conversation.wake()
        self._connect_timeout.answered()
        self._registered_s = asyncio.get_running_loop().time()
        self._hints = 0
        # Any message from the master resets the ping timeout.
        conversation.expect(first.registered.ping_timeout_seconds or self._timeouts.agent_silence_s)
        agent_id = first.registered.agent_id.value
        log.info("registered", master=str(self._address), agent=agent_id, epoch=message.epoch)
        self._network_reported = None
        self.report_network(self._network)
        self._report_policy()
        self._report_health()
        return None

    async def _watch_leader(
        self, conversation: Conversation[agent_pb2.Calls, agent_pb2.Events], address: Address
    ) -> None:
        async for leader in self._detector.watch():
            # While no leader is known, keep the link until its ping timeout expires.
            if leader is not None and leader != address:
                conversation.cut(NotLeader(str(leader)))

    # ---- Between streams ----------------------------------------------------------

    def _reconnect_delay(self, address: Address, error: MesosPyError | None) -> float:
        """Handle a closed stream and return the delay in seconds before reconnecting."""
        if self._closing:
            return 0.0
        if isinstance(error, NotLeader) and self._follow_redirect(address, error):
            return 0.0
        self._detector.failed(address)
        lasted_s = asyncio.get_running_loop().time() - self._registered_s
        if self._registered_s and lasted_s >= self._timeouts.backoff_cap_s:
            self._backoff.reset()
        self._registered_s = 0.0
        pause_s = self._backoff.next()
        rejected = isinstance(error, Unauthenticated | Forbidden)
        (log.error if rejected else log.warning)(
            "the master rejected this agent's login" if rejected else "not connected to a master",
            master=str(address),
            why=error.message if error is not None else "closed by the master",
            again_in_s=round(pause_s, 3),
        )
        return pause_s

    def _follow_redirect(self, address: Address, error: NotLeader) -> bool:
        self._hints += 1
        with contextlib.suppress(InvalidValue):
            leader = parse_address(error.leader or "", "leader")
            if leader != address and self._hints <= _MAX_HINTS:
                log.info(
                    "redirected to the leading master", asked=str(address), leader=error.leader
                )
                self._detector.hint(leader)
                return True
        # The leader may change during the backoff, so allow redirects again.
        self._hints = 0
        return False
