"""A user who keeps updating a service, beside a scheduled job.

`python -m tests.kit.chaos.service MASTER RESULTS ENOUGH` does so until the file ENOUGH exists. It
then waits for the last update, deletes both jobs and writes its report to RESULTS.
"""

import json
import shlex
import sys
import time
from collections import Counter
from pathlib import Path

from frameworks.jobs.client import JobClient
from mesos_py.errors import NotFound, Unavailable

INSTANCES = 3
EVERY_S = 4
_SMALL = {"cpus": 0.1, "mem": 16, "replace_after": "never"}


def findings(results):
    """Return the violations that the tasks' marks and the report show."""
    if not (results / "report").exists():
        return ["the service did not converge, or its jobs were not deleted"]
    report = json.loads((results / "report").read_text())
    found = [
        f"service: index {each.suffix[1:]} ran twice at once" for each in results.glob("twice.*")
    ]
    if report["version"] != report["applied"]:
        found.append(f"service: {report['applied']} changes led to version {report['version']}")
    if report["serving"] != [str(report["applied"])] * INSTANCES:
        found.append(f"service: runs releases {report['serving']}, not {report['applied']}")
    times = Counter(each.stem for each in results.glob("run-*"))
    found += [f"schedule: {name} had {count} runs" for name, count in times.items() if count > 1]
    if report["accounted"] != report["due"]:
        found.append(f"schedule: {report['accounted']} of {report['due']} times are accounted for")
    return found + [f"orphan: {each}" for each in report["orphans"]]


def summary(results):
    report = results / "report"
    return f"service and schedule: {report.read_text() if report.exists() else 'no report'}"


class User:
    def __init__(self, client, results):
        self.client, self.results = client, results
        self.applied = 0
        self.enter = f"cd {shlex.quote(str(results))}"
        # The number of nominal times that each run record stands for, and the last of them.
        self.runs = {}

    def ask(self, method, path, body=None):
        while True:
            try:
                return self.client.request(method, path, body=body)
            except Unavailable:
                time.sleep(0.5)

    def update(self):
        self.applied += 1
        command = (
            f"{self.enter}; i=$MESOS_PY_INSTANCE; exec 9>lock.$i; flock -n 9 || touch twice.$i; "
            f"printf {self.applied} >release.$i; exec sleep 3600"
        )
        policy = {"surge": 0, "unavailable": 1, "stable_for": "1s", "rollback": False}
        job = {"name": "service", "type": "service", "command": command, "instances": INSTANCES}
        job |= {"health": {"command": "true"}, "update": policy}
        self.ask("POST", "/jobs", {"job": job | _SMALL})

    def schedule(self):
        command = f"{self.enter}; touch run-$MESOS_PY_SCHEDULED_TIME.$MESOS_PY_RUN"
        job = {
            "name": "cron",
            "type": "batch",
            "command": command,
            "schedule": {"every": f"{EVERY_S}s"},
        }
        self.ask("POST", "/jobs", {"job": job | _SMALL})

    def wait_for_update(self):
        while True:
            for run in self.ask("GET", "/jobs/cron")["runs"]:
                self.runs[run["run"]] = run["times"], run["scheduled_time"]
            status = self.ask("GET", "/jobs/service")
            if (status["state"], status["update"]["state"]) == (
                "running",
                "complete",
            ) and self.runs:
                return status
            time.sleep(0.5)

    def report(self):
        status = self.wait_for_update()
        (times, first_s), (_, last_s) = self.runs[1], self.runs[max(self.runs)]
        return {
            "applied": self.applied,
            "version": status["version"],
            "serving": [each.read_text() for each in self.results.glob("release.*")],
            "due": times + (last_s - first_s) // EVERY_S,
            "accounted": sum(times for times, _ in self.runs.values()),
            "orphans": self.ask("GET", "/jobs")["orphans"],
        }

    def delete(self, name):
        try:
            while True:
                self.ask("DELETE", f"/jobs/{name}")
                time.sleep(0.5)
        except NotFound:
            pass


def main(master, results, enough):
    Path(results).mkdir()
    with JobClient(master) as client:
        user = User(client, Path(results))
        user.schedule()
        while not (user.applied and Path(enough).exists()):
            user.update()
            user.wait_for_update()
        report = user.report()
        user.delete("cron")
        user.delete("service")
    Path(results, "report").write_text(json.dumps(report))


if __name__ == "__main__":
    main(*sys.argv[1:])
