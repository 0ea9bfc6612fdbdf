"""The client of an attached submission in a job world, without its I/O."""

from frameworks.jobs.cli.run.tracker import Say, Tracker


class Follower:
    """A `Tracker` that polls a `SubmissionWorld`.

    Attributes:
        actions: Everything that the tracker has asked its client to do.
    """

    def __init__(self, world, number, name="work", instances=1, *, is_together=False):
        self.world, self.number = world, number
        self.tracker = Tracker(name, instances, is_together=is_together)
        self.actions = []

    def read(self, **query):
        query = {"number": str(self.number), "from": str(self.tracker.position), **query}
        return self.world.request("GET", "/submissions/tasks", **query)

    def poll(self):
        """Apply one reply, and return it."""
        reply = self.read()
        self.actions += self.tracker.apply(reply, self.world.now_s)
        return reply

    def finish(self):
        """Follow the run to its end, and return its exit code."""
        self.world.until(lambda: "result" in self.poll(), 3000)
        return self.tracker.result["exit_code"]

    def running(self, count=None):
        """Wait until this many tasks run, or all of them, and return the processes by index."""

        def started():
            self.poll()
            live = [each.task_id for each in self.tracker.live if each.state == "running"]
            found = [each for each in self.world.alive() if each.task_id in live]
            return len(found) == (count or self.tracker.instances) and found

        return self.world.until(started)

    @property
    def messages(self):
        return [each.text for each in self.actions if isinstance(each, Say)]
