"""A client for the master that starts quickly, because it imports neither gRPC nor protobuf."""

from __future__ import annotations

import base64
import contextlib
import json
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

from mesos_py.base.address import Address
from mesos_py.election.leader_client import LeaderClient
from mesos_py.errors import MasterTimedOut, MasterUnreachable, NotLeader
from mesos_py.model.job_calls import Call, Reply
from mesos_py.security.identity import Identity
from mesos_py.transport import json_calls
from mesos_py.transport.json_connection import JsonConnection, NotServed

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

T = TypeVar("T")

# Standbys redirect this call, and it needs no permission.
PROBE: Final = {"type": "GET_WEIGHTS"}


class JsonClient(LeaderClient):
    """A blocking client for operator queries and the jobs API. Not thread-safe.

    The arguments and errors are those of `OperatorClient`. If a master does not serve JSON calls,
    the client repeats the call over gRPC, so every call must be safe to repeat.
    """

    def __init__(
        self,
        master: str | None = None,
        *,
        timeout_s: float = 10.0,
        election_timeout_s: float = 0.0,
        identity: Identity | None = None,
    ) -> None:
        super().__init__(master, timeout_s, election_timeout_s, identity)
        self._connection = JsonConnection(self.identity)
        self._grpc: OperatorClient | None = None
        self._needs_grpc = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections. Idempotent."""
        self._connection.close()
        if self._grpc is not None:
            self._grpc.close()

    def grpc(self) -> OperatorClient:
        """Return a gRPC client with the timeouts and the leader that this client has now."""
        from mesos_py.operator import OperatorClient

        client = self._grpc = self._grpc or OperatorClient(self._location, identity=self.identity)
        client.timeout_s, client.election_timeout_s = self.timeout_s, self.election_timeout_s
        client.deadline, client._leader = self.deadline, self._leader
        return client

    def leader(self) -> Address:
        """Return the gRPC address of the leading master."""
        self.execute(PROBE)
        assert self._leader is not None
        return self._leader

    def queue(self) -> dict[str, Any]:
        """Return the `Queue` message as an object that has None for each unset field."""
        return dict(self.execute({"type": "GET_QUEUE"})["get_queue"])

    def execute(self, call: Mapping[str, Any]) -> dict[str, Any]:
        """Send a read-only operator call, in the JSON form of the HTTP API, to the leader."""
        return self._call(partial(self._execute, call), partial(_execute_over_grpc, call))

    def call_jobs(self, call: Call, wait_s: float = 0.0, *, is_probe: bool = False) -> Reply:
        """Call the jobs API, like `OperatorClient.call_jobs`."""

        def over_json(address: Address, share_s: float) -> Reply:
            content = call._asdict() | {"body": base64.b64encode(call.body).decode()}
            timeout_s = share_s if is_probe else self._capped(self.timeout_s)
            status, _, body = self._connection.post(
                address, json_calls.JOBS_PATH, content, timeout_s
            )
            return Reply(status, body)

        def over_grpc(client: OperatorClient) -> Reply:
            from mesos_py.v1.jobs_pb2 import Request

            response = client.call_jobs(Request(**call._asdict()), wait_s, is_probe=is_probe)
            return Reply(response.status, response.body)

        # A long poll needs gRPC's pings to tell a hung master from one that has no news.
        return self._call(None if wait_s else over_json, over_grpc)

    def _call(
        self,
        over_json: Callable[[Address, float], T] | None,
        over_grpc: Callable[[OperatorClient], T],
    ) -> T:
        if over_json is not None and not self._needs_grpc:
            try:
                return self._ask_leader(over_json)
            except NotServed as error:
                # Start there, instead of waiting again for the masters that did not answer.
                self._needs_grpc, self._leader = True, error.address
        client = self.grpc()
        try:
            return over_grpc(client)
        finally:
            self._leader = client._leader

    def _search(self, send: Callable[[Address, float], T]) -> T:
        """Find the leader. A slow address gets the time that the refusing addresses left."""
        end_s, slow = time.monotonic() + self._capped(self.timeout_s), list[Address]()

        def noting_timeouts(address: Address, timeout_s: float) -> T:
            try:
                return send(address, timeout_s)
            except MasterTimedOut:
                slow.append(address)
                raise

        try:
            return super()._search(noting_timeouts)
        except MasterUnreachable:
            if slow and not self._electing and (left_s := end_s - time.monotonic()) > 0:
                with contextlib.suppress(MasterUnreachable, NotLeader):
                    response, self._leader = send(slow[0], left_s), slow[0]
                    return response
            raise

    def _probe(self, address: Address, timeout_s: float) -> None:
        self._execute(PROBE, address, timeout_s)

    def _execute(
        self, call: Mapping[str, Any], address: Address, timeout_s: float
    ) -> dict[str, Any]:
        _, kind, body = self._connection.post(address, json_calls.EXECUTE_PATH, call, timeout_s)
        if kind == json_calls.PROTOBUF:
            from mesos_py.v1.operator_pb2 import Response

            response = json_calls.object_of(Response.FromString(body))
        else:
            response = json.loads(body)
        signed, known = response.pop("master_list", None), self._known
        if signed and known is not None:
            if not known.has_learned(signed.get("content", "")):
                from mesos_py.http import jsonpb
                from mesos_py.v1.types_pb2 import SignedMasterList

                known.learn(
                    jsonpb.loads(SignedMasterList, json.dumps(signed).encode()), self.identity.tls
                )
            self._masters = known.addresses()
        return response


def _execute_over_grpc(call: Mapping[str, Any], client: OperatorClient) -> dict[str, Any]:
    from mesos_py.http import jsonpb
    from mesos_py.v1 import operator_pb2

    message = jsonpb.loads(operator_pb2.Call, json.dumps(call).encode())
    return json_calls.object_of(client.execute(message))
