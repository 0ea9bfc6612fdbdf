"""Helpers for tests that follow a pipeline through real nights in virtual time."""

from datetime import datetime

from master.simulator.cluster import NEVER_S
from tests.kit.job_world.world import World, batch

HOUR_S = 3600
DAY_S = 24 * HOUR_S


def unix(time):
    return datetime.fromisoformat(time + "Z").timestamp()


def nightly(name, time="02:00", command="run_s=5", days="*", **schedule):
    hour, minute = map(int, time.split(":"))
    return batch(name, command, schedule={"cron": f"{minute} {hour} * * {days}", **schedule})


class Nights(World):
    """A world that starts at midnight on Friday, 2027-01-01."""

    def __init__(self, *jobs, start="2027-01-01T00:00", hosts=1):
        super().__init__(hosts, start_wall_s=unix(start), heartbeat_s=NEVER_S, checked=False)
        for job in jobs:
            self.apply(job)

    def run_until(self, time):
        """Run until a time in January such as "02T02:00"."""
        self.run_for(unix(f"2027-01-{time}") - self.now().wall_s)

    def leap_to(self, time):
        """Like `run_until`, but pass all except the last 90 s at once, as an outage."""
        if (down_s := unix(f"2027-01-{time}") - self.now().wall_s - 90) > 0:
            self.shell.crash()
            self.start_wall_s += down_s
        self.run_until(time)

    def fail(self, name, time):
        """Fail the task that a job runs at a time."""
        self.leap_to(time)
        self.alive(name)[0].exit(1)
        self.run_for(1)

    def set_clock(self, by_s, *, restart=False):
        if restart:
            self.fail_over()
        self.start_wall_s += by_s

    def dates(self, name):
        """Return the day and time in MESOS_PY_SCHEDULED_TIME of each of a job's tasks."""
        return [each.env["MESOS_PY_SCHEDULED_TIME"][8:16] for each in self.launches(name)]

    def states(self, name):
        return [run["state"] for run in self.runs(name)]
