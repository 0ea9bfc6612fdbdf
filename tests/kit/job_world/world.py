"""The job scheduler on a cluster in virtual time, with a client for its API."""

import itertools
import json

from master.core.queue import work
from mesos_py.errors import Unavailable
from mesos_py.model.queued_jobs import QueuedJob
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.caller import Caller, Login, Policy
from tests.kit.job_world.cluster import Cluster
from tests.kit.job_world.invariants import Invariants, Unchecked
from tests.kit.job_world.shell import RESTART_S, Shell

ENDED_UPDATES = ("complete", "rolled_back", "failed", "halted", "cancelled")
HTTP = {"ports": [{"name": "http"}], "health": {"http": "/"}}


def service(name="web", command="v1", **fields):
    return {"name": name, "type": "service", "command": command, **fields}


def system(name="logs", command="v1", **fields):
    return {"name": name, "type": "system", "command": command, **fields}


def batch(name="work", command="run_s=5", **fields):
    return {"name": name, "type": "batch", "command": command, **fields}


class World(Cluster):
    """A cluster whose job scheduler is checked against the invariants after every round.

    Attributes:
        principal: The sender of requests.
    """

    def __init__(self, hosts=3, cpus=4, *, seed=0, checked=True, **options):
        super().__init__(seed, **options)
        self.principal = None
        self.audit = []
        self.policy = Policy(audit=self.audit.append)
        self.invariants = Invariants(self) if checked else Unchecked()
        self.shell = Shell(self, self.policy, self.invariants, seed, self.latency_s)
        self._request_ids = itertools.count()
        for _ in range(hosts):
            self.add_host(cpus)
        self.shell.start()

    def launched(self, process):
        self.invariants.on_launch(process)
        super().launched(process)

    def fail_over(self, down_s=RESTART_S):
        self.shell.crash(down_s)
        super().fail_over()

    def set_acls(self, **granted):
        """Deny everything but the grants given for each principal."""
        acls = {"permissive": False}
        for principal, each in granted.items():
            grants.add_grants(acls, principal, each)
        self.policy.authorizer = parse_acls(json.dumps(acls), "acls")
        self.core.acls_changed(self.now())
        self._deliver()

    def until(self, condition, within_s=300, every_s=0.5):
        """Run until `condition` returns a true value, and return that."""
        end_s = self.now_s + within_s
        while self.shell.core is None or not (found := condition()):
            assert self.now_s < end_s, "timed out after:\n" + "\n".join(self.timeline[-30:])
            self.run_for(every_s)
        return found

    # --- Requests --------------------------------------------------------------------------------

    def request(self, method, path, body=None, **query):
        """Send a request, and repeat it while it is unavailable, as the real client does."""
        self.log(f"{method} {path} {body or ''}")
        if method == "POST" and isinstance(body, dict):
            body = {"request_id": f"r{next(self._request_ids)}", **body}
        caller = Caller(self.policy, Login(self.principal))
        end_s = self.now_s + 200
        while True:
            try:
                reply = self.shell.request(caller, method, path, query, body)
            except Unavailable:
                if self.now_s > end_s:
                    raise
                self.run_for(RESTART_S)
            else:
                self.invariants.on_reply(reply)
                return reply

    def apply(self, job, **body):
        return self.request("POST", "/jobs", {"job": job, **body})

    def post(self, name, action, **body):
        return self.request("POST", f"/jobs/{name}:{action}", body)

    def delete(self, name):
        return self.request("DELETE", f"/jobs/{name}")

    def deploy(self, job, **body):
        """Apply a service or system job, and return the state in which its update ends."""
        self.apply(job, **body)
        return self.finish_update(job["name"])

    def finish_update(self, name="web"):
        def has_ended():
            status = self.status(name)
            stopping = any(task["state"] == "stopping" for task in status["tasks"])
            return status["update"]["state"] in ENDED_UPDATES and not stopping

        self.until(has_ended, within_s=3000, every_s=1)
        return self.status(name)["update"]["state"]

    def finish_run(self, name="work"):
        """Wait until the job has no active run, and return its latest."""
        self.until(lambda: self.is_idle(name), 3000, 1)
        return self.runs(name)[-1]

    # --- Observations ----------------------------------------------------------------------------

    def _peek(self, path, **query):
        self.until(lambda: True)
        return self.shell.peek(path, **query)

    def names(self):
        return [job["name"] for job in self._peek("/jobs")["jobs"]]

    def queue(self):
        """Return the master's queue of work, as `mesos-py queue` orders it."""
        rows = json.loads(json.dumps(self._peek("/queue")["jobs"]))
        c, jobs, now = self.core.cluster, list(map(QueuedJob._make, rows)), self.now()
        return work.by_end(work.launched(c, jobs, now)) + work.waiting(c, jobs, now)

    def volumes(self):
        return self._peek("/volumes")["volumes"]

    def orphans(self):
        return {each["task_id"] for each in self._peek("/jobs")["orphans"]}

    def status(self, name="web"):
        return self._peek(f"/jobs/{name}")

    def is_idle(self, name):
        status = self.status(name)
        return not status["tasks"] and all(run["end_time"] for run in status["runs"])

    def history(self, name="web"):
        return self._peek(f"/jobs/{name}:history")

    def definition(self, name="web"):
        return self._peek(f"/jobs/{name}:export")["job"]

    def runs(self, name="work"):
        """Return the stored runs, oldest first."""
        return self.history(name)["runs"][::-1]

    def wait_reason(self, name="web"):
        return "; ".join(each["reason"] for each in self.status(name)["waits"])

    def endpoints(self, **query):
        return self._peek("/endpoints", **query)["endpoints"]

    def launches(self, name=None):
        """Return every process of a job, or of all jobs, in launch order."""
        return [each for each in self.processes.values() if name in (None, each.job)]

    def alive(self, name=None):
        """Return the live processes, by index."""
        return sorted((each for each in self.launches(name) if each.alive), key=lambda p: p.index)

    def commands(self, name=None):
        return sorted(each.command for each in self.alive(name))

    def placement(self, name=None):
        return sorted(each.host.name for each in self.alive(name))
