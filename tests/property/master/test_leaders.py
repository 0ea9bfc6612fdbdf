"""Masters that die, each followed by one that has the registry and nothing else.

    MASTER_LEADERS_HISTORY=1234:500 pytest tests/property/master/test_leaders.py

plays that one history again.  What must hold is in model/leaders.py, on top of what must
hold for one master alone.
"""

from __future__ import annotations

from typing import Final

import pytest

from tests.property.master.model.campaign import PARTS, Campaign
from tests.property.master.model.leaders import LeaderRun

pytestmark = pytest.mark.long

_CAMPAIGN: Final = Campaign(LeaderRun, "MASTER_LEADERS_HISTORY")
# Events that the histories must cover to be meaningful.
_MEANT: Final = (
    *("leaders", "writes arrived unconfirmed", "writes lost"),
    *("agents_registered", "agents_reregistered", "agents_unreachable", "agents_removed"),
    *("dropped/reconcile-too-early", "dropped/admission-without-agent"),
)


@pytest.mark.parametrize("part", range(PARTS))
def test_random_master_failovers_lose_no_confirmed_state(part):
    _CAMPAIGN.play_part(part)


def test_random_failover_simulations_exercise_every_required_kind_of_event():
    _CAMPAIGN.play_rest()
    assert [what for what in _MEANT if not _CAMPAIGN.met[what]] == []
