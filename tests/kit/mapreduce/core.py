"""An in-memory cluster that checks and executes the MapReduce scheduler core's effects.

Tests decide when offers are made, attempts end and time advances.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from frameworks.mapreduce.core.scheduler import SchedulerCore
from frameworks.mapreduce.core.state.effects import (
    AgentOffer,
    Commit,
    Decline,
    Failed,
    Finished,
    FinishJob,
    Journal,
    KillAttempt,
    Killed,
    Launch,
    ReleaseWorker,
    ReviveOffers,
    Send,
    Start,
    SuppressOffers,
)
from frameworks.mapreduce.core.state.journal import CommitChosen, Launched, MapOutputKept, Record
from frameworks.mapreduce.core.state.options import Options
from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.model.job import JobSpec, Piece, Program, Split
from frameworks.mapreduce.model.messages import ToWorker
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone, Segment
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY

WORKER_NEEDS = Resources.of(cpus=0.1, mem=64)


def options(**changes: Any) -> Options:
    made = Options(worker_needs=WORKER_NEEDS, extension=lambda conf: conf.get("test.ext", ""))
    return replace(made, **changes)


def job_id(number: int = 1) -> str:
    return f"job_1_{number:04}"


def spec(number: int = 1, reduces: int = 1, **conf: str) -> JobSpec:
    """Build a job spec. In property names, `__` stands for a dot."""
    return JobSpec(
        job_id=job_id(number),
        name=f"job {number}",
        user="someone",
        inputs=("/in",),
        output=f"/out/{number}",
        mapper=Program(command="cat"),
        reducer=Program(command="cat") if reduces else None,
        reduces=reduces,
        conf={name.replace("__", "."): value for name, value in conf.items()},
        staging=f"/staging/{number}",
    )


def splits(count: int, hosts: Iterable[tuple[str, ...]] = ()) -> list[Split]:
    places = itertools.chain(hosts, itertools.repeat(()))
    return [
        Split((Piece("/in/a", n * 10, 10),), 10, places_of)
        for n, places_of in zip(range(count), places, strict=False)
    ]


@dataclass
class FakeAgent:
    """An agent. Resources within `refused` are not offered again before `refused_until_s`."""

    agent_id: str
    hostname: str
    rack: str
    total: Resources
    running: dict[str, Start] = field(default_factory=dict)
    workers: set[str] = field(default_factory=set)
    refused_until_s: float = 0.0
    refused: Resources = EMPTY

    @property
    def free(self) -> Resources:
        left = self.total
        for _worker in self.workers:
            left -= WORKER_NEEDS
        for start in self.running.values():
            left -= start.resources
        return left


class Shell:
    """A fake shell around the scheduler core.

    `journal` has the durable records in encoded form. `killed` has the attempts that are being
    killed. `commits` and `finishes` have the effects that await a response.
    """

    def __init__(self, made: Options | None = None) -> None:
        self.options = made or options()
        self.core = SchedulerCore(self.options)
        self.now_s = 1000.0
        self.agents: dict[str, FakeAgent] = {}
        self.journal: list[bytes] = []
        self.killed: list[str] = []
        self.commits: list[Commit] = []
        self.finishes: list[FinishJob] = []
        self.sent: list[Send] = []
        self.released: list[str] = []
        self.launched: list[str] = []
        self.launch_of: dict[str, Start] = {}
        self.agent_of: dict[str, str] = {}
        self.asks = False
        self.revived = 0
        self._offers: dict[str, AgentOffer] = {}
        self._records: list[Record] = []
        self._may_launch: set[str] = set()
        self._may_commit: set[str] = set()
        self._numbers = itertools.count(1)

    # ---- The cluster -----------------------------------------------------------------------

    def agent(self, name: str, cpus: float = 2.1, mem: float = 1088, rack: str = "") -> FakeAgent:
        total = Resources.of(cpus=cpus, mem=mem)
        made = self.agents[name] = FakeAgent(name, f"{name}.example", rack, total)
        return made

    def rooms(self, agents: Iterable[str] | None = None) -> list[AgentOffer]:
        """Build offers for the resources that are free and not filtered."""
        made = []
        for agent in list(self.agents.values()) if agents is None else map(self.agents.get, agents):
            assert agent is not None
            if not self.asks or not agent.free:
                continue
            if agent.refused_until_s > self.now_s and agent.refused.contains(agent.free):
                continue
            offer_id = f"o{next(self._numbers)}"
            made.append(
                AgentOffer(offer_id, agent.agent_id, agent.hostname, agent.rack, agent.free)
            )
        return made

    def offer(self, *offers: AgentOffer) -> None:
        """Send these offers, or by default all possible ones."""
        given = list(offers) or self.rooms()
        self._offers.update({offer.offer_id: offer for offer in given})
        self.core.offers(given, self.now_s)
        self.drain()
        assert not self._offers, f"unanswered offers: {sorted(self._offers)}"

    def offer_all(self) -> None:
        """Send all possible offers, ignoring decline filters."""
        for agent in self.agents.values():
            agent.refused_until_s = 0.0
        self.offer()

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds

    def tick(self, seconds: float = 0.0) -> float | None:
        self.now_s += seconds
        next_s = self.core.tick(self.now_s)
        self.drain()
        return next_s

    # ---- Effects ---------------------------------------------------------------------------

    def drain(self) -> None:
        for effect in self.core.take_effects():
            if isinstance(effect, Journal):
                self.journal.extend(msgspec.json.encode(record) for record in effect.records)
            elif isinstance(effect, Launch):
                self._launch(effect)
            elif isinstance(effect, Decline):
                offer = self._offers.pop(effect.offer_id)
                self._refuse(offer.agent_id, effect.refuse_s)
            elif isinstance(effect, KillAttempt):
                if effect.attempt in self.agent_of and effect.attempt not in self.killed:
                    self.killed.append(effect.attempt)
            elif isinstance(effect, Commit):
                self._commit(effect)
            elif isinstance(effect, FinishJob):
                self.finishes.append(effect)
            elif isinstance(effect, Send):
                self.sent.append(effect)
            elif isinstance(effect, ReleaseWorker):
                self._release(effect)
            elif isinstance(effect, ReviveOffers):
                self.asks = True
                self.revived += 1
                for agent in self.agents.values():
                    agent.refused_until_s = 0.0
            else:
                assert isinstance(effect, SuppressOffers)
                self.asks = False

    def _launch(self, effect: Launch) -> None:
        assert effect.starts, "a launch without attempts"
        agent = self.agents[effect.agent_id]
        offers = [self._offers.pop(offer_id) for offer_id in effect.offer_ids]
        assert {offer.agent_id for offer in offers} == {effect.agent_id}
        offered = sum((offer.resources for offer in offers), EMPTY)
        needed = sum((start.resources for start in effect.starts), EMPTY)
        if effect.worker_id not in agent.workers:
            needed += WORKER_NEEDS
            agent.workers.add(effect.worker_id)
        assert offered.contains(needed), f"{needed} on {offered}"
        self.records()
        for start in effect.starts:
            assert start.attempt in self._may_launch, "launched before it was journaled"
            assert start.attempt not in self.launch_of, "launched twice"
            assert start.work.attempt == start.attempt
            agent.running[start.attempt] = start
            self.launch_of[start.attempt] = start
            self.agent_of[start.attempt] = effect.agent_id
            self.launched.append(start.attempt)
        self._refuse(effect.agent_id, effect.refuse_s)

    def _refuse(self, agent_id: str, seconds: float) -> None:
        agent = self.agents[agent_id]
        agent.refused_until_s, agent.refused = self.now_s + seconds, agent.free

    def _commit(self, effect: Commit) -> None:
        self.records()
        assert effect.attempt in self._may_commit, "committed before it was journaled"
        self.commits.append(effect)

    def _release(self, effect: ReleaseWorker) -> None:
        agent = self.agents.get(effect.agent_id)
        if agent is not None:
            agent.workers.discard(effect.worker_id)
        self.released.append(effect.worker_id)

    # ---- Inputs ----------------------------------------------------------------------------

    def submit(self, made: JobSpec, parts: list[Split]) -> str:
        self.core.submit(made, parts, self.now_s)
        self.drain()
        return made.job_id

    def running(self) -> list[str]:
        return [name for agent in self.agents.values() for name in agent.running]

    def started(self, *attempts: str) -> None:
        for attempt in attempts:
            self.core.started(attempt, self.now_s)
        self.drain()

    def finish(self, *attempts: str) -> None:
        """Finish the attempts successfully."""
        for attempt in attempts:
            self.end(attempt, Finished(self.done(attempt)))

    def fail(self, attempt: str, blame: str = "program", message: str = "exit code 1") -> None:
        failure = Failure(blame=blame, message=message)  # type: ignore[arg-type]
        self.end(attempt, Failed(failure))

    def end(self, attempt: str, how: object) -> None:
        agent = self.agents.get(self.agent_of[attempt])
        if agent is not None:
            agent.running.pop(attempt, None)
        if attempt in self.killed:
            self.killed.remove(attempt)
        self.core.ended(attempt, how, self.now_s)  # type: ignore[arg-type]
        self.drain()

    def end_killed(self) -> None:
        for attempt in list(self.killed):
            self.end(attempt, Killed("killed"))

    def done(self, attempt: str) -> MapDone | ReduceDone:
        name = parse_attempt(attempt)
        assert name is not None
        if name.kind == "reduce":
            return ReduceDone(part=10, counters={"g": {"reduces": 1}})
        reduces = self.core.view(name.job_id).reduces.total
        if not reduces:
            return MapDone(part=10, counters={"g": {"maps": 1}})
        segments = tuple(Segment(n * 10, 10, 20, n) for n in range(reduces))
        url = f"http://{self.agent_of[attempt]}/{attempt}"
        return MapDone(url=url, path=f"/{attempt}", segments=segments, counters={"g": {"maps": 1}})

    def lose_agent(self, agent_id: str) -> None:
        del self.agents[agent_id]
        self.core.agent_lost(agent_id, self.now_s)
        self.drain()

    def commit(self, effect: Commit | None = None) -> None:
        """Complete this commit, or by default all of them."""
        for one in [effect] if effect is not None else list(self.commits):
            self.commits.remove(one)
            self.core.committed(one.job_id, one.kind, one.task, self.now_s)
            self.drain()

    def complete(self) -> None:
        """Complete all pending FinishJob effects."""
        while self.finishes:
            self.core.finished(self.finishes.pop(0).job_id, self.now_s)
            self.drain()

    def run(self, rounds: int = 200) -> None:
        """Keep offering and finishing attempts successfully until all jobs have ended."""
        for _ in range(rounds):
            self.offer()
            self.end_killed()
            self.finish(*self.running())
            self.commit()
            self.complete()
            self.tick(1.0)
            if all(view.state in ENDED for view in self.core.views()):
                return

    # ---- Recovery --------------------------------------------------------------------------

    def records(self) -> list[Record]:
        """Return the records decoded from the journal."""
        kept = self.journal[len(self._records) :]
        for record in [msgspec.json.decode(line, type=Record) for line in kept]:
            self._records.append(record)
            if isinstance(record, Launched):
                self._may_launch.add(record.attempt)
            elif isinstance(record, CommitChosen):
                self._may_commit.add(record.attempt)
        return self._records[:]

    def restart(self) -> None:
        """Restore a new core from the journal, dropping the pending effects."""
        self.core = SchedulerCore(self.options)
        self.killed.clear()
        self.commits.clear()
        self.finishes.clear()
        self.asks = False
        self.core.restore(self.records(), self.now_s)
        self.drain()

    def kept_outputs(self) -> list[str]:
        return [record.attempt for record in self.records() if isinstance(record, MapOutputKept)]

    def messages(self) -> list[ToWorker]:
        return [effect.message for effect in self.sent]


ENDED = ("succeeded", "failed", "killed")
