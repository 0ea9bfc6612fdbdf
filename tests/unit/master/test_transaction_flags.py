"""The flags of shared-state scheduling."""

import pytest

from master.core.state.transactions import TransactionLimits
from master.transaction_flags import TransactionFlags, limits_of
from mesos_py.errors import InvalidValue


def test_default_flags_yield_the_default_transaction_limits():
    assert limits_of(TransactionFlags()) == TransactionLimits()


def test_precedence_and_resource_limit_flags_are_parsed():
    limits = limits_of(
        TransactionFlags(max_precedence=("0", "prod=9"), max_commit_resources="mem:1GB")
    )
    assert [limits.precedence_for(role) for role in ("dev", "prod/web")] == [0, 9]
    assert limits.max_held == {"mem": 1_024_000}


@pytest.mark.parametrize("items", [("-1",), ("x",), ("prod=",), ("1", "2"), ("a b=1",)])
def test_invalid_max_precedence_is_rejected(items):
    with pytest.raises(InvalidValue, match="--max-precedence"):
        limits_of(TransactionFlags(max_precedence=items))


def test_range_resources_are_rejected_in_max_commit_resources():
    with pytest.raises(InvalidValue, match="--max-commit-resources"):
        limits_of(TransactionFlags(max_commit_resources="ports:[1-2]"))
