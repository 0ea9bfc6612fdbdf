"""A job world with a client for submissions."""

from mesos_py.model.run_records import read_record
from tests.kit.job_world.rewinds import RewindWorld


class SubmissionWorld(RewindWorld):
    def submit(self, command="run_s=5", body=(), after=(), **fields):
        after = [{"number": each} if isinstance(each, int) else each for each in after]
        request = {"job": {"command": command, **fields}, "after": after, **dict(body)}
        return self.request("POST", "/submissions", request)["number"]

    def act(self, number, action, **body):
        return self.request("POST", f"/submissions/{number}:{action}", body)["count"]

    def rerun(self, number, **body):
        return self.request("POST", f"/submissions/{number}:rerun", body)["number"]

    def record(self, number, index=None):
        return read_record(lambda *call: self.request(*call[:2], **call[2]), number, index)

    def listed(self, **query):
        """Return the numbers that the current principal sees."""
        return [e["number"] for e in self.request("GET", "/submissions", **query)["submissions"]]

    def get(self, number):
        [found] = self._peek("/submissions", number=str(number))["submissions"]
        return found

    def column(self, number, *keys):
        """Return one key of each record, or a tuple for several keys."""
        rows = [tuple(map(each.get, keys)) for each in self.get(number)["records"]]
        return rows if len(keys) > 1 else [row[0] for row in rows]

    def finish(self, number):
        """Wait for the end of a submission, and return its state."""
        self.until(lambda: "end_time" in self.get(number), 3000)
        return self.get(number)["state"]

    def tasks_of(self, number):
        return [p for p in self.launches() if p.env.get("MESOS_PY_SUBMISSION") == str(number)]

    def stored(self, kind):
        return [key for key in self.shell.records if key.startswith(f"jobs/submissions/{kind}/")]
