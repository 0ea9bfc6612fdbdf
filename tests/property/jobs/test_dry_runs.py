"""In a random history, dry runs change nothing, and agree with the changes that follow them."""

import json
import re

import pytest

from frameworks.jobs.core import api
from mesos_py.errors import MesosPyError
from mesos_py.model.run_states import ENDED
from mesos_py.security.caller import UNRESTRICTED
from tests.kit.job_world.world import service
from tests.property.jobs.test_run_states import NAMES, History

pytestmark = pytest.mark.long

# The route and the body of each action that a page can offer.
OF_SUBMISSION = {name: (name, {}) for name in ("cancel", "requeue", "rerun", "hold", "release")}
OF_SUBMISSION |= {"front": ("front", {}), "requeue-failed": ("requeue", {"failed": True})}
OF_JOB = {name: (name, {}) for name in ("start", "stop", "restart", "requeue-unreachable")}
OF_JOB |= {"run": ("start", {}), "start-failed": ("start", {"failed": True})}
OF_JOB |= {"scale": ("scale", {"instances": 2}), "rollback": ("rollback", {"version": 1})}


class DryHistory(History):
    def __init__(self, seed):
        super().__init__(seed)
        self.world.apply(service(cpus=0.1))
        self.tried = set()

    def submit(self):
        """Submit work that often depends on recent work."""
        outcome = self.random.choice(["success", "success", "failure", "any"])
        parents = self.random.sample(self.numbers[-3:], min(1, len(self.numbers)))
        after = [
            {"number": n, "index": self.random.choice([None, 0]), "outcome": outcome}
            for n in parents
        ]
        body = self.random.choice([{}, {}, {"hold": True}])
        after = after if self.random.random() < 0.6 else []
        self.numbers.append(self.world.submit(body=body, after=after, **self.fields()))

    def control(self):
        number = self.random.choice(self.numbers[-5:])
        offered = self.world.shell.peek("/submissions/details", number=str(number))["actions"]
        name = self.random.choice([*OF_SUBMISSION, *(e for e in offered * 3 if e in OF_SUBMISSION)])
        action, body = OF_SUBMISSION[name]
        effects = self.compare(f"/submissions/{number}:{action}", body, name, name in offered)
        if name == "cancel" and effects:
            self.check_followers(number, effects)

    def run_named(self):
        super().run_named()
        self.world.until(lambda: True)
        submitted = self.world.get(self.numbers[-1])["job"]
        job = self.random.choice(
            [e for e in (*NAMES, "web") if e in self.world.names()] + [submitted]
        )
        offered = self.world.shell.peek(f"/jobs/{job}", actions="true")["actions"]
        name = self.random.choice([*OF_JOB, *(e for e in offered * 3 if e in OF_JOB)])
        action, body = OF_JOB[name]
        self.compare(f"/jobs/{job}:{action}", body, name, name in offered)

    def send(self, path, body):
        """Handle a request without a round, and return its reply or its error."""
        try:
            return api.handle(self.world.shell.core, UNRESTRICTED, "POST", path, {}, body)
        except MesosPyError as error:
            return error

    def snapshot(self):
        peek, journal = self.world.shell.peek, self.world.shell.core.state.journal
        statuses = [peek(f"/jobs/{name}") for name in self.world.names()]
        return bool(journal), json.dumps([statuses, peek("/submissions")])

    def compare(self, path, body, name, is_offered):
        before = self.snapshot()
        dry = self.send(path, body | {"dry_run": True})
        assert self.snapshot() == before
        if "being loaded" in str(dry):
            return None
        if isinstance(dry, MesosPyError):
            assert (str(self.send(path, body)), is_offered) == (str(dry), False)
            return None
        real = self.world.request("POST", path, body)
        assert dry["effects"]
        assert dry.get("count") in (None, real.get("count"))
        if is_offered:
            self.tried.add(name)
            assert name in ("release", "scale", "rollback") or (
                real.get("count", 1) and real.get("changed", True)
            )
        return dry["effects"]

    def check_followers(self, number, effects):
        """The submissions that the dry run named must be cancelled once their parent has ended."""
        text = "".join(each for each in effects if "also cancel" in each)
        named = [int(each) for each in re.findall(r"(\d+) \(", text)]
        self.world.run_for(10)
        self.world.until(lambda: True)
        if self.world.get(number)["run_state"] in ENDED:
            assert {self.world.get(each)["run_state"] for each in named} <= {"cancelled"}
            self.tried |= {"followers"} if named else set()

    def check(self):
        """The list of runs must have each piece of work once, with the state of the other views."""
        super().check()
        peek = self.world.shell.peek
        rows = peek("/jobs:runs", limit="200")["rows"]
        states = {each["number"]: each["run_state"] for each in peek("/submissions")["submissions"]}
        states |= {
            e["name"]: e["run_state"] or e["state"]
            for e in peek("/jobs")["jobs"]
            if not e["submission"]
        }
        assert sorted((str(e.get("number", e["name"])), e["state"]) for e in rows) == sorted(
            (str(key), state) for key, state in states.items()
        )

    def check_job(self, job, status, queued, tasks):
        if job["type"] == "batch":
            super().check_job(job, status, queued, tasks)


@pytest.mark.parametrize(
    "first", [0, *(pytest.param(n, marks=pytest.mark.extended) for n in range(8, 200, 8))]
)
def test_dry_runs_change_nothing_and_offered_actions_succeed(first):
    tried = set()
    for seed in range(first, first + 8):
        history = DryHistory(seed)
        history.run()
        tried |= history.tried
    assert tried >= {"cancel", "requeue", "hold", "release", "stop"}
