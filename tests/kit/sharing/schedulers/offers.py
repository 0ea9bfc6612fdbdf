"""Models of schedulers that launch tasks on offers."""

import math

from mesos_py.resources import Resources
from mesos_py.resources.vector import total
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.sharing import sizes
from tests.kit.sharing.schedulers.base import ModelScheduler, Room


class OfferScheduler(ModelScheduler):
    """A scheduler that declares needs, and declines what it cannot use."""

    def subscribed(self):
        # The offers and the times until which they may be kept, by ID.
        self._offers = {}
        self._suppressed = True
        self._was_waiting = False

    def handle(self, event):
        if event.type == Event.OFFERS:
            for offer in event.offers.offers:
                self._offers[offer.id.value] = offer, self.books.now_s + self.framework.keep_s
            self.wake()
            if self.framework.keep_s:
                self.cluster.after(self.framework.keep_s, self.wake)
        elif event.type == Event.RESCIND:
            self._offers.pop(event.rescind.offer_id.value, None)

    def schedule(self):
        rooms = self._rooms()
        launches = {room: [] for room in rooms}
        for work in self.works:
            for room, task in self.place(work, rooms):
                launches[room].append(task)
        waiting = any(map(self.waiting, self.works))
        # Launches go first, so that no decline can make the master take back a gang's offers.
        for room in sorted(rooms, key=lambda room: not launches[room]):
            keep_s = min(self._offers[each.value][1] for each in rooms[room])
            if launches[room] or not waiting or keep_s <= self.books.now_s:
                self._answer(room, rooms[room], launches[room])
        has_work = any(work.wanted for work in self.works)
        suppress = not waiting and (self.framework.suppresses or not has_work)
        if suppress and not self._suppressed:
            self.send(Call.SUPPRESS)
        elif not suppress and (self._suppressed or (waiting and not self._was_waiting)):
            self.send(Call.REVIVE)
        self._suppressed, self._was_waiting = suppress, waiting

    def _rooms(self):
        """Return the offer IDs by room. Ordinary offers of one agent are combined."""
        merged = {}
        for offer, _ in self._offers.values():
            alone = offer.id.value if offer.HasField("max_task_duration") else ""
            merged.setdefault((offer.hostname, alone), []).append(offer)
        rooms = {}
        for (host, alone), offers in merged.items():
            resources = total(Resources.from_proto("offer", each.resources) for each in offers)
            max_s = offers[0].max_task_duration.nanoseconds / 1e9 if alone else math.inf
            rooms[Room(host, resources, max_s)] = [each.id for each in offers]
        return rooms

    def _answer(self, room, offer_ids, tasks):
        for each in offer_ids:
            del self._offers[each.value]
        filters, left = pb.Filters(), sizes.plus(room.unreserved, room.reserved)
        if not any(sizes.covers(left, work.job.size) for work in self.works):
            filters.refuse_seconds = self.framework.refuse_scraps_s
        if tasks:
            accept = Call.Accept(offer_ids=offer_ids, filters=filters)
            accept.operations.add(type=pb.Offer.Operation.LAUNCH).launch.task_infos.extend(tasks)
            self.send(Call.ACCEPT, accept=accept)
        else:
            self.send(Call.DECLINE, decline=Call.Decline(offer_ids=offer_ids, filters=filters))


class OldScheduler(OfferScheduler):
    """A scheduler written for Mesos, which declares no needs."""

    declares_needs = False
