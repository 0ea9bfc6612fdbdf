"""The real master core in virtual time, with a simulated registry."""

import itertools
import math
from collections import deque

from master.core.master import Master
from master.core.roles import plans
from master.plans import checks, parser
from master.plans.problems import raise_first
from mesos_py.base.clock import Now
from mesos_py.base.ids import MasterIds
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.plan_pb2 import Revision

START_WALL_S = 1.8e9
_MAX_TICKS_AT_ONCE = 1000


class VirtualMaster:
    """The leading master's core and its outbox. Subclasses add `close` and `dropped`."""

    def __init__(self, loop, options, new_allocator, start_wall_s=START_WALL_S):
        self.loop, self.start_wall_s = loop, start_wall_s
        self._options, self._new_allocator = options, new_allocator
        self._numbers = itertools.count(1)
        self._records = {}
        self._peers = {}
        # The core must not be called while it runs, so its output waits here.
        self._deliveries = deque()
        self._delivering = False
        self._tick_s = math.inf
        self._last_tick = (0.0, 0)
        self._elect(0)

    def _elect(self, epoch):
        allocator = self._new_allocator()
        ids = MasterIds(f"m{epoch}", self.uuid)
        self.core = Master(
            self._options, pb.MasterInfo(id=f"m{epoch}"), ids, self, allocator, epoch
        )
        self.core.recover(dict(self._records), self.now())
        plans.restore(self.core.cluster, parser.load, self.now())
        self._deliver()

    def now(self):
        return Now(self.loop.now_s, self.start_wall_s + self.loop.now_s)

    def uuid(self):
        return next(self._numbers).to_bytes(16, "big")

    def after(self, delay_s, callback):
        self.loop.after(delay_s, lambda _: callback(), None)

    def run_for(self, seconds):
        until_s = self.loop.now_s + seconds
        self.loop.run(until_s)
        self.loop.now_s = until_s

    def connect(self, peer):
        """Open a stream for an agent or a scheduler, and return its link."""
        link = next(self._numbers)
        self._peers[link] = peer
        return link

    def framework_call(self, link, call):
        self.core.framework_call(link, call, self.now())
        self._deliver()

    def disconnect_framework(self, link):
        self.core.framework_disconnected(link, self.now())
        self._deliver()

    def agent_call(self, link, call):
        self.core.agent_call(link, call, self.now())
        self._deliver()

    def _deliver(self):
        if self._delivering:
            return
        self._delivering = True
        while self._deliveries:
            receiver, *arguments = self._deliveries.popleft()
            receiver(*arguments)
        self._delivering = False
        due_s = self.core.next_deadline_s()
        if due_s is not None and due_s < self._tick_s:
            self._tick_s = max(due_s, self.loop.now_s)
            self.loop.at(self._tick_s, self._tick, None)

    def _tick(self, _):
        now_s = self.loop.now_s
        if self._tick_s > now_s:
            return
        last_s, count = self._last_tick
        assert count < _MAX_TICKS_AT_ONCE, "the master's deadlines never advance"
        self._last_tick = now_s, count + 1 if now_s == last_s else 0
        self._tick_s = math.inf
        self.core.tick(self.now())
        self._deliver()

    def apply_plan(self, text):
        checked = checks.check_text(text, self.now().wall_s)
        raise_first(checked.problems)
        plans.apply(self.core.cluster, checked.plan, Revision(text=text), lambda: None, self.now())
        self._deliver()

    # --- Outbox of the core --------------------------------------------------------------------

    def to_framework(self, link, event):
        self._deliveries.append((self._peers[link].receive, event))

    to_agent = to_framework

    def store(self, number, changes):
        for key, value in changes.items():
            if value is None:
                self._records.pop(key, None)
            else:
                self._records[key] = value
        self._deliveries.append((self.core.stored, number, self.now()))

    def newer_epoch(self, epoch):
        raise AssertionError(f"an agent reported epoch {epoch}")
