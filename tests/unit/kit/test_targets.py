"""The division of the tests among the make targets."""

import re

import pytest

from tests.kit.targets import CLAIMS, ROOT, frozen_directories, guards, target_of

SMOKE = guards("test")[0]


@pytest.mark.parametrize(
    ("test_id", "markers", "target"),
    [
        ("tests/unit/master/test_a.py::test_a", {"long"}, "test-system"),
        ("tests/property/jobs/test_a.py::test_a", set(), "test"),
        ("tests/compat/test_a.py::test_a[rdd/]", set(), "test"),
        (SMOKE, set(), "test"),
        (SMOKE, {"needs"}, "test-system"),
        ("tests/unit/agent/test_a.py::test_a", {"needs"}, "test-system"),
        ("tests/unit/frameworks/rdd/test_a.py::test_a", set(), "test-system"),
        ("tests/integration/master/test_a.py::test_a", set(), "test-system"),
        ("tests/system/docker/test_a.py::test_a", {"needs", "extended"}, "release-check"),
        ("tests/unit/master/test_a.py::test_a", {"extended"}, "release-check"),
    ],
)
def test_target_of_a_test_follows_from_its_path_and_markers(test_id, markers, target):
    assert target_of(test_id, markers) == target


def test_every_claim_at_the_top_of_the_readme_has_a_smoke_test():
    readme = (ROOT / "README.md").read_text()
    claims = set(re.findall(r"^- \*\*(.*?)[.,:]?\*\*", readme.split("\n## ")[0], re.MULTILINE))
    headings = set(re.findall(r"^## (.*)", readme, re.MULTILINE))
    assert claims
    assert {claim for claim, tests in CLAIMS["test"].items() if tests} - headings == claims


@pytest.mark.parametrize("engine", ["flow", "mapreduce", "rdd", "torque", "webfarm"])
def test_frozen_directories_include_each_kind_of_test_of_an_engine(engine):
    kinds = ("unit/frameworks", "property", "system" if engine == "torque" else "integration")
    assert {f"tests/{kind}/{engine}" for kind in kinds} <= set(frozen_directories())
