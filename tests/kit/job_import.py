"""Sample Marathon, Chronos and Metronome definitions, and a shorthand for converting them."""

import json
from pathlib import Path

from frameworks.jobs.marathon.convert.documents import Conversion

FIXTURES = Path(__file__).parents[1] / "fixtures/job-import"
SAMPLES = sorted(path.stem for path in FIXTURES.glob("*.json"))
NOW_S = 1_893_456_000  # 2030-01-01T00:00:00Z


def sample(name):
    return json.loads((FIXTURES / f"{name}.json").read_bytes())


class Converted:
    """The jobs of an input, its messages, and the fields that they name."""

    def __init__(self, content, *drop):
        result = Conversion(content, now_s=NOW_S, drop=drop)
        self.jobs = [job for job, _ in result.jobs]
        refusals = [each for _, report in result.reports for each in report.refusals]
        warnings = [each for _, report in result.reports for each in report.warnings]
        self.refused = [each.field for each in refusals]
        self.warned = [each.partition(": ")[0] for each in warnings]
        self.text = "\n".join([*map(str, refusals), *warnings])

    @property
    def job(self):
        assert not self.refused, self.text
        return self.jobs[0]
