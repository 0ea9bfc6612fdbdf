"""The addresses of services, as the job scheduler last published them."""

from __future__ import annotations

from mesos_py.v1.services_pb2 import Service


class ServiceTable:
    """The services by IP address, and the progress of sending them to the agents.

    Attributes:
        is_known: Whether the job scheduler has published in this term. Until then, the agents keep
            what an earlier leader sent.
        unsent: The changes that the agents have yet to get.
        resends_all: Whether the agents have yet to get the complete table.
        not_before_s: The earliest monotonic time of the next broadcast.
        modes: The values of `service_forwarding` with which agents have registered.
    """

    def __init__(self) -> None:
        self.services: dict[str, Service] = {}
        self.is_known = False
        self.unsent: dict[str, Service] = {}
        self.resends_all = False
        self.not_before_s = 0.0
        self.modes: set[str] = set()
