"""Checks of the job scheduler's invariants, from its API, records and calls and from the agents.

A violation's message starts with the invariant's name. See tests/kit/job_world/README.md.
"""

import base64
import json
import re
from collections import Counter

from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.job_world.shell import Observer

SECRET = "hunter2-s3cr3t"
ENCODED_SECRET = base64.b64encode(SECRET.encode()).decode()
_EPSILON_S = 0.002
_DURABLE = ("version", "stable_version", "owner", "task_prefix", "runs", "next_run_time")


class Violation(AssertionError):
    pass


def require(condition, invariant, *details):
    if not condition:
        raise Violation(f"{invariant}: {' '.join(map(str, details))}")


class Rules:
    """A definition with the documented defaults, independent of the scheduler's parser."""

    def __init__(self, job):
        self.job = job
        # The `ports` of a batch job are only a count, and are not endpoints.
        ports = () if job["type"] == "batch" else job.get("ports", ())
        update = job.get("update", {})
        exclusive = bool(
            job.get("max_per")
            or job.get("volume")
            or job["type"] == "system"
            or any("host" in port for port in ports)
        )
        self.surge = update.get("surge", 0 if exclusive else 1)
        self.unavailable = update.get("unavailable", 1 if exclusive else 0)
        if any(re.fullmatch(r"volume:\w+:[^:]+", each) for each in job.get("mounts", ())):
            self.surge, self.unavailable = 0, max(1, self.unavailable)
        self.canary = update.get("canary", 0)
        self.drain_s = float(job.get("drain", "5s").removesuffix("s")) if ports else 0
        waits = job["type"] == "batch" and not job.get("preemptible")
        never = "volume" in job or job.get("replace_after", "never" if waits else "") == "never"
        self.at_most_once = never and (job["type"] == "batch" or not self.surge + self.canary)

    def allows(self, host):
        def matches(field):
            return [
                key in host.attributes and re.fullmatch(pattern, host.attributes[key])
                for key, pattern in self.job.get(field, {}).items()
            ]

        counted = self.job.get("max_per", {}).keys() <= host.attributes.keys()
        return counted and all(matches("require")) and not any(matches("avoid"))


class Unchecked(Observer):
    """An observer for worlds that are too large to check after every round."""

    def on_launch(self, process):
        """Handle a process that an agent is about to start."""

    def on_reply(self, reply):
        """Handle an output of the API."""


class Invariants(Unchecked):
    """The checks that hold at all times. `applied` counts how often each had something to judge."""

    def __init__(self, world):
        self._world = world
        self.applied = Counter()
        # The latest status of each job, and the status of the job and the task by task ID.
        self._jobs, self._tasks = {}, {}
        self._rules = {}
        self._stored_ids = set()
        # The transaction and job status with which each task was claimed.
        self._claims = {}
        # Tasks that have run under a version that allows two tasks for one index.
        self._replaceable = set()
        self._listed = set()
        self._drained_s = {}
        # Tasks that the master has revoked or reported as unreachable.
        self._revoked, self._lost = set(), set()
        self._successes, self._finished, self._run_of_time = {}, set(), {}

    def forget_jobs(self):
        """Accept that the records were replaced by older ones."""
        self._jobs, self._tasks, self._rules = {}, {}, {}

    def _check(self, condition, invariant, *details):
        self.applied[invariant] += 1
        require(condition, invariant, *details)

    def _read(self, core=None):
        peek = self._world.shell.peek
        names = [job["name"] for job in peek("/jobs", core)["jobs"]]
        return {name: peek(f"/jobs/{name}", core) for name in names}

    def _rules_of(self, job, version=None):
        key = job["task_prefix"], version or job["version"]
        if key not in self._rules:
            exported = self._world.shell.peek(f"/jobs/{job['name']}:export", version=str(key[1]))
            history = self._world.shell.peek(f"/jobs/{job['name']}:history")
            self.on_reply([exported, history, self._world.audit])
            used = {each["version"] for each in job["tasks"] + job["runs"]}
            self._check(len(history["versions"]) <= max(10, len(used) + 3), "bounded", history)
            self._rules[key] = Rules(exported["job"])
        return self._rules[key]

    def on_reply(self, reply):
        text = json.dumps(reply, allow_nan=False)
        self._check(SECRET not in text and ENCODED_SECRET not in text, "secret", text)

    # --- State -----------------------------------------------------------------------------------

    def on_start(self):
        self._world.log("the scheduler starts")
        jobs = self._read()
        for name, old in self._jobs.items():
            if name in jobs and jobs[name]["task_prefix"] == old["task_prefix"]:
                self._check(jobs[name]["version"] >= old["version"], "durable", old)
        self.on_stored([{}])

    def on_stored(self, writes):
        jobs, endpoints = self._read(), self._world.shell.peek("/endpoints")
        if writes or jobs != self._jobs:
            self.on_reply(jobs)
            self._check_durable(jobs, endpoints)
            for job in jobs.values():
                self._log(job)
                self._check_runs(job)
                self._check_availability(job)
                self._check_surge(job)
                self._check_failures(job)
                if not self._rules_of(job).at_most_once:
                    earlier = self._jobs.get(job["name"], job)["tasks"]
                    self._replaceable.update(task["task_id"] for task in earlier)
        self._jobs = jobs
        self._tasks = {t["task_id"]: (job, t) for job in jobs.values() for t in job["tasks"]}
        self._check_endpoints({each["task_id"] for each in endpoints["endpoints"]})

    def _log(self, job):
        def brief(job):
            tasks = [
                f"{t['index']}:v{t['version']}:{t['host']}:{'ready' if t['ready'] else t['state']}"
                for t in job["tasks"]
            ]
            update = job["update"]["state"] if job["update"] else ""
            return f"{job['name']} v{job['version']} {job['state']} {update} [{' '.join(tasks)}]"

        old = self._jobs.get(job["name"])
        if old is None or brief(old) != brief(job):
            self._world.log(brief(job))

    def _check_durable(self, jobs, endpoints):
        """Check that a scheduler that started now would report the same."""
        successor = self._world.shell.load()
        stored = self._read(successor)
        self._stored_ids = {task["task_id"] for job in stored.values() for task in job["tasks"]}
        self._check(stored.keys() == jobs.keys(), "durable", "jobs", list(stored), list(jobs))
        for name, job in jobs.items():
            ours, theirs = _durable_part(job), _durable_part(stored[name])
            self._check(ours == theirs, "durable", name, ours, "is stored as", theirs)
        theirs = self._world.shell.peek("/endpoints", successor)
        self._check(endpoints == theirs, "durable", endpoints, "is stored as", theirs)

    def _check_runs(self, job):
        self._check(len(job["runs"]) <= 20 and len(job["ended"]) <= 10, "bounded", job)
        for run in job["runs"]:
            if run["cause"] == "schedule" and run["state"] not in ("missed", "skipped"):
                key = job["task_prefix"], run["scheduled_time"]
                first = self._run_of_time.setdefault(key, run["run"])
                self._check(first == run["run"], "one-run-per-time", run)

    def _check_failures(self, job):
        """Check that revocations, drains and lost agents do not count as failures."""
        if job["failures"] > self._jobs.get(job["name"], job)["failures"]:
            own = [p for p in self._world.launches() if p.task_id.startswith(job["task_prefix"])]
            # An index that must not run again fails if it is interrupted.
            rules = [each for key, each in self._rules.items() if key[0] == job["task_prefix"]]
            if all(each.job.get("rerun", True) for each in rules):
                faults = sum(each.at_fault for each in own)
                self._check(job["failures"] <= faults, "failures", job["ended"][0]["message"])

    def _is_voluntary(self, task):
        process = self._world.processes.get(task["task_id"])
        forced = task["task_id"] in self._revoked or task["task_id"] in self._lost
        return task["state"] == "stopping" and process and process.serving and not forced

    def _check_availability(self, job):
        rules, old = self._rules_of(job), self._jobs.get(job["name"])
        if old is None or job["type"] != "service" or job["state"] in ("stopping", "deleting"):
            return
        wanted = range(job["instances"])
        ready = {task["index"] for task in job["tasks"] if task["ready"]}.intersection(wanted)
        was_ready = {task["task_id"] for task in old["tasks"] if task["ready"]}
        for task in job["tasks"]:
            if (
                task["task_id"] in was_ready
                and task["index"] in wanted
                and self._is_voluntary(task)
            ):
                enough = task["index"] in ready or len(ready) >= len(wanted) - rules.unavailable
                self._check(enough, "availability", "stopping", task["task_id"], "leaves", ready)

    def _uses_surge(self, task, rules):
        return task["task_id"] not in self._lost

    def _check_surge(self, job):
        if job["type"] != "service" or all(t["task_id"] in self._tasks for t in job["tasks"]):
            return
        rules = self._rules_of(job)
        counts = Counter(
            task["index"]
            for task in job["tasks"]
            if task["index"] < job["instances"] and self._uses_surge(task, rules)
        )
        # A lower limit does not end the instances that an earlier update added.
        if any(counts[t["index"]] > 1 for t in job["tasks"] if t["task_id"] not in self._tasks):
            limit = job["instances"] + rules.surge + rules.canary
            self._check(counts.total() <= limit, "surge", job["name"], counts, "exceeds", limit)

    def _check_endpoints(self, listed):
        served = {key: task for key, (job, task) in self._tasks.items() if job["type"] != "batch"}
        ready = {key for key, task in served.items() if task["ready"] and task["ports"]}
        self._check(listed == ready, "endpoints", listed ^ ready)
        for task_id in listed - self._listed:
            process = self._world.processes.get(task_id)
            require(process and process.started_s, "endpoints", task_id, "has not started")
            passed = process.passed_check or not process.info.HasField("health_check")
            require(passed, "endpoints", process, "has not passed its check")
        for task_id in (self._listed - listed) & self._tasks.keys():
            job, task = self._tasks[task_id]
            drain_s = min(self._rules_of(job, each).drain_s for each in (None, task["version"]))
            self._drained_s[task_id] = self._world.now_s + drain_s
        self._listed = listed

    # --- Messages --------------------------------------------------------------------------------

    def on_event(self, event):
        for offer in event.inverse_offers.inverse_offers:
            self._revoked.update(each.value for each in offer.revocation.task_ids)
        for rejection in event.commit_result.rejections:
            self._world.log(f"{rejection.task_id} is rejected: {rejection.message}")
        if event.type == Event.UPDATE:
            status = event.update.status
            task_id = status.task_id.value
            self._world.log(f"{task_id} is {pb.TaskState.Name(status.state)}: {status.message}")
            if status.state in (pb.TASK_UNREACHABLE, pb.TASK_UNKNOWN):
                self._lost.add(task_id)
            elif status.state == pb.TASK_FINISHED and task_id not in self._lost:
                self._successes[status.uuid] = task_id
        elif event.type == Event.REFUSED:
            self._world.log(f"the master refuses a call: {event.refused.message}")

    def on_call(self, call):
        for claim in call.commit.claims:
            self._check_claim(claim.task.task_id.value, call.commit.transaction_id)
        if call.commit.claims:
            self._check_gang(call.commit)
        if call.type == Call.KILL:
            self._check_kill(call.kill.task_id.value)
        elif call.type == Call.ACKNOWLEDGE and call.acknowledge.uuid in self._successes:
            self._finished.add(_slot(self._successes[call.acknowledge.uuid]))

    def _check_claim(self, task_id, transaction_id):
        if task_id in self._claims:
            self._check(self._claims[task_id][0] == transaction_id, "unique-id", task_id)
            return
        self._check(task_id in self._stored_ids, "stored-first", task_id)
        job, task = self._tasks[task_id]
        rules = self._rules_of(job, task["version"])
        self._claims[task_id] = transaction_id, job
        if not (rules.at_most_once and self._rules_of(job).at_most_once):
            self._replaceable.add(task_id)
        hosts = self._world.hosts
        host = hosts[task["host"]]
        self._check(rules.allows(host), "placement", task_id, "on", host.attributes)
        peers = [t for t in job["tasks"] if t["run"] == task["run"]]
        peers = [hosts[t["host"]] for t in peers if t["task_id"] not in self._lost]
        for key, most in rules.job.get("max_per", {}).items():
            count = sum(each.attributes.get(key) == host.attributes[key] for each in peers)
            self._check(count <= most, "placement", task_id, "exceeds max_per", key)
        if job["type"] == "batch" and not rules.job.get("gang"):
            self._check(_slot(task_id) not in self._finished, "no-rerun", task_id)
            self._check(len(peers) <= rules.job.get("parallel", len(peers)), "parallel", task_id)

    def _check_gang(self, commit):
        """Check that a gang is claimed whole, and only after its earlier members have ended.

        The members of an independent gang may be claimed separately once one has been launched.
        """
        ids = [claim.task.task_id.value for claim in commit.claims]
        job, task = self._tasks[ids[0]]
        definition = self._rules_of(job, task["version"]).job
        if not (gang := definition.get("gang")):
            return
        prefix = f"{job['task_prefix']}{task['run']}."
        has_begun = any(each.startswith(prefix) for each in self._world.processes)
        if gang is not True and gang.get("independent") and has_begun:
            return
        self._check(commit.gang and len(ids) == definition.get("instances", 1), "gang", ids)
        earlier = {p.task_id for p in self._world.alive() if p.task_id.startswith(prefix)}
        self._check(earlier <= self._lost, "gang", ids, "would run beside", earlier)
        most = max(Counter(claim.task.agent_id.value for claim in commit.claims).values())
        self._check(gang is True or most <= gang.get("per_agent", most), "gang", ids, "are crowded")

    def _check_kill(self, task_id):
        self._world.log(f"the scheduler kills {task_id}")
        self._check(task_id not in self._listed, "drain", task_id, "is still an endpoint")
        if task_id in self._tasks and self._is_voluntary(self._tasks[task_id][1]):
            early_s = self._drained_s.get(task_id, 0) - self._world.now_s
            self._check(early_s < _EPSILON_S, "drain", task_id, f"is killed {early_s:g} s early")

    def on_launch(self, process):
        world, task_id = self._world, process.task_id
        self._check(task_id not in world.processes, "unique-id", task_id)
        _, job = self._claims[task_id]
        self._check(process.spec.user == job["user"], "placement", process, "has the wrong user")
        if task_id not in self._replaceable:
            twins = [each for each in world.alive() if _slot(each.task_id) == _slot(task_id)]
            twins = [each for each in twins if each.task_id not in self._replaceable]
            self._check(not twins, "at-most-once", process, "runs beside", twins)


def _slot(task_id):
    """Return the part of a task ID that names the job, the run and the index."""
    return task_id.rpartition(".")[0]


def _durable_part(job):
    ending = job["state"] in ("stopping", "stopped", "deleting")
    update = job["update"] and [job["update"][key] for key in ("version", "state", "failures")]
    return [ending, update, *(job[key] for key in _DURABLE)]
