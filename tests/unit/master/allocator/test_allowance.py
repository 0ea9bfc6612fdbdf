"""The typed reasons of allowances."""

from master.allocator.rules import Reason, Rule
from mesos_py.allocation import SKIP_CODES


def test_every_reason_is_equal_to_a_documented_skip_code():
    assert {Reason(rule) for rule in Rule if rule is not Rule.MAX_OFFER} <= SKIP_CODES
