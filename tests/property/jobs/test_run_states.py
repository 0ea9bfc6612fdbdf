"""After each step of a random history, every view must give each run the same state."""

import contextlib
import random
from collections import Counter

import pytest

from mesos_py.errors import Conflict
from mesos_py.model.run_states import ENDED, NOT_STARTED, PRECEDENCE, QUEUED, RunState
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch

pytestmark = pytest.mark.long

NAMES = ("nightly", "report")


class History:
    def __init__(self, seed):
        self.random, self.world = random.Random(seed), SubmissionWorld(3, 2, seed=seed)
        self.numbers, self.seen = [], set()

    def run(self):
        self.submit()
        weights = {
            self.submit: 4,
            self.control: 5,
            self.run_named: 2,
            self.cut_or_heal: 2,
            self.world.fail_over: 0.7,
        }
        for step in self.random.choices(list(weights), list(weights.values()), k=50):
            step()
            self.world.run_for(self.random.choice([0, 0.003, 0.01, 0.3, 2, 6, 25]))
            self.world.until(lambda: True)
            self.check()

    def fields(self):
        pick = self.random.choice
        shape = pick([{}, {"instances": 4, "parallel": 2}, {"instances": 2, "gang": True}])
        command = f"run_s={pick([1, 8, 90])} code={pick([0, 0, 1])} stop_s={pick([0.1, 5])}"
        return {"command": command, **shape, **pick([{}, {"retries": 1}, {"replace_after": "5s"}])}

    def submit(self):
        start_at = self.world.now().wall_s + 10
        body = self.random.choice([{}, {}, {}, {"hold": True}, {"start_at": start_at}])
        after = self.numbers[-1:] if self.random.random() < 0.2 else []
        self.numbers.append(self.world.submit(body=body, after=after, **self.fields()))

    def control(self):
        action = self.random.choice(["cancel", "hold", "release", "release", "requeue"])
        body = self.random.choice([{}, {"indices": "0"}]) if action in ("cancel", "requeue") else {}
        with contextlib.suppress(Conflict):
            self.world.act(self.random.choice(self.numbers[-5:]), action, **body)

    def run_named(self):
        name = self.random.choice(NAMES)
        with contextlib.suppress(Conflict):
            if name in self.world.names():
                self.world.post(name, self.random.choice(["start", "start", "stop"]))
            else:
                self.world.apply(batch(name, **self.fields()))

    def cut_or_heal(self):
        host = self.random.choice(list(self.world.hosts.values()))
        (host.heal if host.partitioned else host.partition)()

    def check(self):
        peek = self.world.shell.peek
        jobs = {each["name"]: each for each in peek("/jobs")["jobs"]}
        queue = {}
        for each in self.world.queue():
            # The master can know of a task that the job scheduler has given up.
            if each.job is not None and not each.job.is_service:
                counts = queue.setdefault(each.job.job, Counter())
                counts[each.run_state] += each.waiting + len(each.tasks)
        listed = peek("/jobs:tasks")
        tasks = {each["task_id"]: each["run_state"] for each in listed["tasks"]}
        for name, job in jobs.items():
            self.check_job(job, peek(f"/jobs/{name}"), queue.get(name, Counter()), tasks)
        assert queue.keys() <= jobs.keys()
        total = sum(queue.values(), Counter())
        assert listed["queued"] == {each: total[each] for each in QUEUED if total[each]}
        brief = peek("/submissions", records="false")["submissions"]
        for row, short in zip(peek("/submissions")["submissions"], brief, strict=True):
            self.check_submission(row, short, jobs.get(row["job"]))

    def check_job(self, job, status, queued, tasks):
        state = job["run_state"]
        assert (status["run_state"], job["run_counts"]) == (state, +queued)
        unfinished = {each["run_state"] for each in status["runs"]} - set(ENDED)
        if unfinished:
            assert state == min(unfinished, key=PRECEDENCE.index)
            assert state == min(queued, key=PRECEDENCE.index)
        else:
            assert (state, queued) == (job["last_run"]["run_state"], {})
        for task in status["tasks"]:
            assert tasks[task["task_id"]] == task["run_state"]
            self.check_task(task)
        for task in status["ended"]:
            asked = self.world.shell.peek("/jobs:tasks", ids=task["task_id"])["run_states"]
            assert asked == {task["task_id"]: task["run_state"]}
            assert task["run_state"] in ENDED

    def check_task(self, task):
        """Compare a task's state with what happens on its agent."""
        if task["run_state"] == RunState.RUNNING:
            assert task["task_id"] in self.world.processes
        agent = self.world.core.cluster.agents.get(task["agent_id"])
        # The job scheduler hears of a change in its next round.
        if not self.world.core.cluster.contact.agent_ids and not (agent and agent.connected):
            assert task["run_state"] == RunState.OUT_OF_CONTACT

    def check_submission(self, row, short, job):
        state, records = row["run_state"], row["records"]
        counts = Counter(each["run_state"] for each in records)
        self.seen |= {state, *counts}
        assert (short["run_state"], short["run_counts"]) == (state, counts)
        assert short["counts"] == Counter(each["state"] for each in records)
        assert (state in ENDED) == ("end_time" in row)
        if state not in ENDED:
            assert job["run_state"] == state
        if unfinished := counts.keys() - set(ENDED):
            assert state == min(unfinished, key=PRECEDENCE.index)
        for each in (row, *records):
            if each["run_state"] != RunState.OUT_OF_CONTACT:
                documented = "pending" if each["run_state"] in NOT_STARTED else each["run_state"]
                assert each["state"] == documented
        for each in (e for e in records if e["run_state"] in ENDED and "task_id" in e):
            if "members" not in row:
                asked = self.world.shell.peek("/jobs:tasks", ids=each["task_id"])["run_states"]
                assert asked == {each["task_id"]: each["run_state"]}


@pytest.mark.parametrize(
    "first", [0, *(pytest.param(n, marks=pytest.mark.extended) for n in range(8, 200, 8))]
)
def test_all_views_agree_on_the_state_of_every_run(first):
    seen = set()
    for seed in range(first, first + 8):
        history = History(seed)
        history.run()
        seen |= history.seen
    assert seen == set(RunState)
