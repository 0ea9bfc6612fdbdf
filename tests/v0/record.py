"""Write the v0 fixtures from the real driver: `python -m tests.v0.record`."""

from __future__ import annotations

import contextlib
import json
import re
import select
import socket
import socketserver
import tempfile
import threading
from pathlib import Path

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

from mesos_py.v1 import types_pb2 as pb
from tests.kit.cluster import LOOPBACK, Cluster
from tests.kit.v0 import RECORDING, SCHEMA
from tests.v0.driver import Credential, Driver, installed

PROTO_FILES = (
    "mesos/mesos.proto",
    "mesos/scheduler/scheduler.proto",
    "mesos/authentication/authentication.proto",
    "messages/messages.proto",
)
SENT_TYPES = (
    "mesos.scheduler.Event",
    "mesos.internal.ResourceOffersMessage",
    "mesos.internal.StatusUpdateMessage",
    *(f"mesos.internal.Authentication{each}Message" for each in ("Mechanisms", "Step")),
    *(f"mesos.internal.Authentication{each}Message" for each in ("Completed", "Failed")),
)


class Tap(socketserver.BaseRequestHandler):
    """A proxy to the master that records what the driver sends."""

    def handle(self) -> None:
        target = (LOOPBACK, self.server.master_port)
        with socket.create_connection(target) as master, contextlib.suppress(ConnectionError):
            while True:
                source = select.select([self.request, master], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                if source is self.request:
                    self.server.recorded += data
                (self.request if source is master else master).sendall(data)


def drive(master: str, cluster: Cluster) -> None:
    """Make a driver send each of its messages."""
    capability = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)
    info = {"id": pb.FrameworkID(value="f"), "roles": ["a", "b"], "capabilities": [capability]}
    with Driver(master, credential=Credential("alice", "s3cret"), hostname="h", **info) as driver:
        driver.registered()
        echo = pb.ExecutorID(value="echo")
        driver.call("sendFrameworkMessage", echo, pb.AgentID(value="unknown"), "via call")
        agent_id = driver.launch("t").agent_id
        driver.status(pb.TASK_RUNNING)
        driver.call("sendFrameworkMessage", echo, agent_id, "via pid")
        driver.call("reconcileTasks", [])
        driver.call("killTask", pb.TaskID(value="t"))
        driver.status(pb.TASK_KILLED)
        driver.call("declineOffer", driver.offer().id, pb.Filters(refuse_seconds=60))
        driver.call("requestResources", [])
        driver.call("suppressOffers")
        driver.call("reviveOffers")
        driver.call("updateFramework", driver.info, ["b"])
        driver.call("abort")
        driver.call("stop")
        cluster.wait_until(lambda: not cluster.operator.frameworks().frameworks)


def record_messages(directory: Path) -> list[str]:
    with socketserver.ThreadingTCPServer((LOOPBACK, 0), Tap) as tap:
        tap.recorded, port, port_file = b"", tap.server_address[1], directory / "http"
        flags = {"advertise_http_port": str(port), "http_port_file": str(port_file)}
        with Cluster(directory, **flags) as cluster:
            cluster.start_agent("a")
            tap.master_port = int(port_file.read_text())
            threading.Thread(target=tap.serve_forever, daemon=True).start()
            drive(f"{LOOPBACK}:{port}", cluster)
            tap.shutdown()
    return re.split("(?=POST /master/)", tap.recorded.decode("latin-1"))[1:]


def _embedded_file(library: bytes, name: str) -> FileDescriptorProto:
    """Parse the descriptor that protoc compiled into the library."""
    start = end = library.index(bytes([0x0A, len(name)]) + name.encode() + b"\x12")
    # The name, package, imports, messages and enums are consecutive length-delimited fields.
    while library[end] in b"\x0a\x12\x1a\x22\x2a":
        size = shift = 0
        while True:
            end += 1
            size |= (library[end] & 0x7F) << shift
            shift += 7
            if library[end] < 0x80:
                break
        end += 1 + size
    return FileDescriptorProto.FromString(library[start:end])


def record_schema() -> dict[str, dict]:
    """List the required fields and the submessages of all types that a master can send."""
    library = (installed() / "mesos/scheduler/_scheduler.so").read_bytes()
    files = [_embedded_file(library, name) for name in PROTO_FILES]
    types, scopes = {}, [(file.package, file.message_type) for file in files]
    for scope, messages in scopes:
        for each in messages:
            types[f"{scope}.{each.name}"] = each
            scopes.append((f"{scope}.{each.name}", each.nested_type))
    schema, wanted = {}, list(SENT_TYPES)
    for name in wanted:
        if name not in schema:
            fields = types[name].field
            inner = {f.number: f.type_name[1:] for f in fields if f.type_name[1:] in types}
            required = [f.number for f in fields if f.label == FieldDescriptorProto.LABEL_REQUIRED]
            schema[name] = {"required": required, "messages": inner}
            wanted += inner.values()
    return schema


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        messages = record_messages(Path(directory))
    RECORDING.write_text("".join(json.dumps(each) + "\n" for each in messages))
    rows = sorted(record_schema().items())
    SCHEMA.write_text("".join(json.dumps({"type": name, **row}) + "\n" for name, row in rows))


if __name__ == "__main__":
    main()
