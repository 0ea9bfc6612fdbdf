"""Operators who take machines out of service, while masters die under them.

    MASTER_OPERATORS_HISTORY=1234:500 pytest tests/property/master/test_operators.py

plays that one history again.  What must hold is in model/operators.py, on top of what must
hold for one master alone.
"""

from __future__ import annotations

from typing import Final

import pytest

from tests.property.master.model.campaign import PARTS, Campaign
from tests.property.master.model.operators import OperatorRun

pytestmark = pytest.mark.long

_CAMPAIGN: Final = Campaign(OperatorRun, "MASTER_OPERATORS_HISTORY")
# Events that the histories must cover to be meaningful.
_MEANT: Final = (
    *("leaders", "words that counted", "tasks_launched", "agents_drained", "agents_marked_gone"),
    *("deactivate", "reactivate", "schedule", "start", "stop", "inverse_offers_sent"),
    *("roles", "refused: roles", "offers_rescinded", "tasks on room for short ones"),
    *("refused: drain", "refused: reactivate", "dropped/inverse-offer-unknown"),
)


@pytest.mark.parametrize("part", range(PARTS))
def test_random_operator_requests_during_master_failovers_lose_no_state(part):
    _CAMPAIGN.play_part(part)


def test_random_operator_simulations_exercise_every_required_kind_of_event():
    _CAMPAIGN.play_rest()
    assert [what for what in _MEANT if not _CAMPAIGN.met[what]] == []
