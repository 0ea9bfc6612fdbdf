import pytest

from tests.kit.agent import cgroup_host
from tests.kit.lab import open_lab


@pytest.fixture
def lab(request, lacking):
    """Return a lab whose laptops have set up SSH. The parameter has more flags for the agent."""
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    with open_lab(**getattr(request, "param", {})) as made:
        for laptop in (made.ann, made.ben):
            laptop.cli("ssh", "setup")
        yield made
