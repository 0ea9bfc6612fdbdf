"""Agreement of master and agents on volumes despite lost messages and crashes."""

import random
from collections import Counter

import pytest

from tests.kit.agent import core
from tests.kit.agent.volumes import agent_with_disk
from tests.property.master.model.volumes import CalmModel, UnwillingModel, VolumesModel

pytestmark = pytest.mark.long

# In the last two, a task mounts its volume at another path when its agent re-registers with a new
# master.
SEEDS = (*range(20), 1041, 1078)


@pytest.fixture(autouse=True)
def disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core, "agent_info", agent_with_disk)


def histories(model: type[VolumesModel], steps: int) -> Counter[str]:
    seen: Counter[str] = Counter()
    for seed in SEEDS:
        made = model(random.Random(seed))
        try:
            made.go(steps)
        except Exception as error:
            pytest.fail(f"seed {seed}: {error!r}")
        seen += made.seen
    assert min(seen[name] for name in ("create", "destroy", "grow", "shrink", "use")) > 3, seen
    return seen


@pytest.mark.extended
def test_master_and_agents_agree_on_volumes_after_random_faults() -> None:
    seen = histories(VolumesModel, 250)
    assert min(seen[name] for name in ("cut", "agent killed", "master killed")) > 20, seen
    assert min(seen[name] for name in ("operator", "outcomes")) > 30, seen


def test_without_faults_agents_apply_every_volume_operation() -> None:
    seen = histories(CalmModel, 150)
    assert seen["operator"] > 10, seen


def test_master_and_agents_agree_on_volumes_after_failed_operations() -> None:
    seen = histories(UnwillingModel, 250)
    assert min(seen[name] for name in ("anew", "not done")) > 20, seen
