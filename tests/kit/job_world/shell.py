"""The job scheduler's shell in virtual time, which can crash between any two effects."""

import json
import math
import random

from frameworks.jobs.core import api
from frameworks.jobs.core.scheduler import JobScheduler
from frameworks.jobs.marathon.api.adapter import Adapter
from master.core.state.registry import MAX_RECORD_BYTES, MAX_WRITE_BYTES
from master.jobs import contact
from mesos_py.base.clock import Now
from mesos_py.errors import Unavailable
from mesos_py.security.caller import JOB_LOGIN, UNRESTRICTED, Caller, Login
from mesos_py.v1.jobs_pb2 import Input

RESTART_S = 1.0
_MAX_IDLE_ROUNDS = 50
_MAX_WRITE_KEYS = 32


class Observer:
    """The hooks through which a shell reports what crosses the scheduler's boundary."""

    def on_start(self):
        """Handle a scheduler that has just loaded the records."""

    def on_event(self, event):
        """Handle an event that the master sent."""

    def on_stored(self, writes):
        """Handle a round whose writes are durable and whose calls are not sent yet."""

    def on_call(self, call):
        """Handle a call that is about to reach the master."""


class _Crash(Exception):
    pass


class _Stream:
    def __init__(self, shell, number):
        self._shell, self._number = shell, number
        self.link = shell.master.connect(self)

    def receive(self, event):
        if self.link is not None:
            self._shell.observer.on_event(event)
            self._shell.queue(lambda core: core.receive(self._number, [event]))

    def closed(self, reason):
        self.link = None
        self._shell.queue(lambda core: core.closed(self._number, reason))

    def close(self):
        link, self.link = self.link, None
        if link is not None:
            self._shell.master.disconnect_framework(link)


class Shell:
    """A `JobScheduler` with its records and streams. It is also the scheduler's clock.

    Attributes:
        core: The scheduler, or None while it is down.
        effects: The number of writes, replies, opens, calls and closes so far.
        crash_at: The value of `effects` at which to crash instead of continuing.
        delay_s: How long events wait for the next round.
    """

    def __init__(self, master, policy, observer, seed=0, delay_s=0.001):
        self.master, self.policy, self.observer, self.delay_s = master, policy, observer, delay_s
        self.records = {}
        self.core = self.marathon = None
        self.effects = self.rounds = 0
        self.crash_at = math.inf
        self._random = random.Random(seed)
        self._streams, self._inputs = {}, []
        self._round_s = math.inf
        self._boot_s = 0.0
        self._idle_rounds = 0

    def now(self):
        now = self.master.now()
        return Now(now.monotonic_s + self._boot_s, now.wall_s)

    def load(self):
        """Return a new scheduler with the stored state, and the running one's absent agents."""
        core = JobScheduler(dict(self.records), policy=self.policy, clock=self, new_id=self._new_id)
        if self.core is not None:
            core.follow_agents(Input(absent_agents=self.core.state.absent_agents))
        return core

    def _follow_agents(self, core, message):
        contact.fill(self.master.core.cluster, message)
        core.follow_agents(message)

    def _on_contact_change(self):
        if self.core is not None:
            self.queue(lambda core: self._follow_agents(core, Input()))

    def _new_id(self):
        return f"{self._random.getrandbits(32):08x}"

    def start(self):
        if self.core is None:
            # Each leader has its own monotonic clock.
            self._boot_s = float(self._random.randrange(100_000))
            self.core = self.load()
            self.master.core.cluster.contact.on_change = self._on_contact_change
            self._follow_agents(self.core, Input(start={}))
            self.marathon = Adapter(self.core.state, self.records)
            self.observer.on_start()
            self._wake(self.delay_s)

    def stop(self):
        self.core, self._inputs = None, []
        while self._streams:
            self._streams.popitem()[1].close()

    def crash(self, down_s=RESTART_S):
        self.stop()
        self.master.after(down_s, self.start)

    def break_streams(self):
        """Close every stream while the scheduler keeps running."""
        for stream in self._streams.values():
            if stream.link is not None:
                stream.close()
                stream.closed("connection reset")

    def request(self, caller, method, path, query=None, body=None):
        """Return the reply to a request of the jobs API."""
        reply = self.run(
            method, lambda: api.handle(self.core, caller, method, path, query or {}, body)
        )
        return json.loads(json.dumps(reply, allow_nan=False))

    def run(self, method, handle):
        """Run a handler and a round. Raise Unavailable if the scheduler is down or crashes."""
        if self.core is None:
            raise Unavailable("the scheduler is down")
        try:
            reply = handle()
        finally:
            replied = self._run_round(replies=method != "GET")
        if not replied:
            raise Unavailable("the scheduler crashed")
        return reply

    def peek(self, path, core=None, **query):
        """Read from the API without a round, which could hide a missed wake-up."""
        return api.handle(core or self.core, UNRESTRICTED, "GET", path, query, None)

    def queue(self, feed):
        self._inputs.append(feed)
        self._wake(self.delay_s)

    def _wake(self, delay_s):
        at_s = self.master.loop.now_s + delay_s
        if at_s < self._round_s:
            self._round_s = at_s
            self.master.loop.at(at_s, self._on_timer, at_s)

    def _on_timer(self, at_s):
        if at_s == self._round_s:
            self._round_s = math.inf
            if self.core is not None:
                inputs, self._inputs = self._inputs, []
                for feed in inputs:
                    feed(self.core)
                self._run_round()

    def _run_round(self, replies=False):
        """Run a step and its effects. Return whether it got as far as the replies."""
        effects, replied, before = self.core.step(), False, self.effects
        self.marathon.publish()
        self.rounds += 1
        try:
            for write in effects.writes:
                self._count_effect()
                self._store(write)
            self.observer.on_stored(effects.writes)
            if replies:
                self._count_effect()
            replied = True
            self._send(effects)
        except _Crash:
            self.crash()
            return replied
        if (next_s := self.core.next_s()) is not None:
            delay_s = next_s - self.now().monotonic_s
            spins = delay_s <= 0 and self.effects == before
            self._idle_rounds = self._idle_rounds + 1 if spins else 0
            assert self._idle_rounds < _MAX_IDLE_ROUNDS, "the scheduler's deadline never advances"
            self._wake(max(0, delay_s) + 1e-4)
        return True

    def _count_effect(self):
        if self.effects >= self.crash_at:
            self.crash_at = math.inf
            raise _Crash
        self.effects += 1

    def _store(self, write):
        assert sum(len(key) + len(value or b"") for key, value in write.items()) <= MAX_WRITE_BYTES
        assert len(write) <= _MAX_WRITE_KEYS
        for key, value in write.items():
            assert key.startswith("jobs/")
            if value is None:
                self.records.pop(key, None)
            else:
                assert len(value) <= MAX_RECORD_BYTES, key
                self.records[key] = value

    def _send(self, effects):
        if effects.services is not None and getattr(self.master, "forwarding", ""):
            self.master.publish(effects.services)
        for number, principal in effects.opens:
            self._count_effect()
            stream = self._streams[number] = _Stream(self, number)
            self.master.core.link_opened(
                stream.link, Caller(self.policy, Login(principal, JOB_LOGIN))
            )
        for number, batch in effects.calls:
            for call in batch.calls:
                self._count_effect()
                if (link := self._streams[number].link) is not None:
                    self.observer.on_call(call)
                    self.master.framework_call(link, call)
        for number in effects.closes:
            self._count_effect()
            self._streams.pop(number).close()
