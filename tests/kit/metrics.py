"""The documented and the exported Prometheus metrics."""

import re
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from agent.usage.exporter import LABELS

REFERENCE = Path(__file__).parents[2] / "docs/reference/metrics.md"


def documented() -> dict[str, tuple[str, set[str]]]:
    """Return the help text and labels of each metric in the reference, by full name."""
    found = {}
    for section in REFERENCE.read_text().split("\n## ")[1:]:
        common = set(LABELS) if section.startswith("Containers") else set()
        rows = re.findall(r"^\| `(\w+)(\S*)` \| (.*?) \|", section, re.MULTILINE)
        for prefix in re.findall(r"`(mesos_py_\w+_)`", section):
            for name, labels, text in rows:
                found[prefix + name] = (text, common | set(re.findall(r"\w+", labels)))
    return found


def assert_documented(page: bytes) -> None:
    """Assert that each series on a /metrics page has the reference's help text and labels."""
    known = documented()
    families = list(text_string_to_metric_families(page.decode()))
    assert families
    for family in families:
        for sample in family.samples:
            assert known[sample.name] == (family.documentation, set(sample.labels))
