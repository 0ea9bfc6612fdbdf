"""The flags of shared-state scheduling."""

import pytest

from master.core.state.transactions import TransactionLimits
from master.transaction_flags import TransactionFlags, limits_of
from mesos_py.errors import InvalidValue


def test_defaults_match_the_core():
    assert limits_of(TransactionFlags()) == TransactionLimits()


def test_values_are_parsed():
    limits = limits_of(
        TransactionFlags(max_precedence=("0", "prod=9"), max_commit_resources="mem:1GB")
    )
    assert [limits.precedence_for(role) for role in ("dev", "prod/web")] == [0, 9]
    assert limits.max_held == {"mem": 1_024_000}


@pytest.mark.parametrize("items", [("-1",), ("x",), ("prod=",), ("1", "2"), ("a b=1",)])
def test_invalid_precedence(items):
    with pytest.raises(InvalidValue, match="--max-precedence"):
        limits_of(TransactionFlags(max_precedence=items))


def test_ranges_cannot_be_limited():
    with pytest.raises(InvalidValue, match="--max-commit-resources"):
        limits_of(TransactionFlags(max_commit_resources="ports:[1-2]"))
