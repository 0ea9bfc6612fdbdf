"""The minimum size and the rlimits of a job's tasks."""

import pytest

from frameworks.jobs.core.spec import intake, parse_job, spellings
from mesos_py.builders.containers import rlimit_info
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from tests.kit.job_world.world import batch


@pytest.mark.parametrize(
    ("asked", "charged", "warning"),
    [
        ({"cpus": 1, "mem": 0}, "cpus:1;mem:32", "mem: 0: raised to 32 MB"),
        ({"cpus": 1, "mem": "2MB"}, "cpus:1;mem:32", "mem: 2: raised to 32 MB"),
        ({"cpus": 0, "mem": 64}, "cpus:0.01;mem:64", "cpus: 0: raised to 0.01"),
    ],
)
def test_tiny_job_is_charged_the_minimum_with_a_warning(asked, charged, warning):
    spec = parse_job(document := batch(**asked))
    assert spec.task.size == Resources.parse(charged)
    assert intake.doubts(document, spec)[0].startswith(warning)


@pytest.mark.parametrize("unlimited", ["unlimited", "Infinity", -1, "-1:-1"])
@pytest.mark.parametrize("more", [{}, {"image": "i"}, {"network": "bridge"}])
def test_rlimits_reach_the_container(unlimited, more):
    limits = {"stack": "64MB", "memlock": unlimited, "nofile": "10:20", "core": 0}
    document, _ = spellings.clean(batch(rlimits=limits, **more))
    wanted = {"core": 0, "memlock": None, "nofile": (10, 20), "stack": 64 << 20}
    assert parse_job(document).task.container.rlimit_info == rlimit_info(wanted)


@pytest.mark.parametrize(
    "limits",
    [{"files": 1}, {"nofile": "9:1"}, {"nofile": True}, {"stack": []}, {"as": 1, "AS": 2}, "x"],
)
def test_invalid_rlimits_are_refused_by_name(limits):
    with pytest.raises(InvalidValue, match=r"^rlimits"):
        parse_job(batch(rlimits=limits))
